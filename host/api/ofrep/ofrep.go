// Package ofrep evaluates flags for clients of the OpenFeature Remote Evaluation
// Protocol, with the SDK's evaluator. Package httpapi provides the routes and access control.
package ofrep

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"sync"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"

	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// Evaluator is safe for concurrent use. Its exported fields are set once.
type Evaluator struct {
	Store   store.Store
	Plane   *service.Plane
	Reports *service.Reports

	programs  sync.Map // *cachedProgram by service
	used      sync.Map // keys are the *decide.Program values with unreported uses
	exposures exposures
}

// Result is the response for one flag, or for a request that failed.
type Result struct {
	Key          string          `json:"key,omitempty"`
	Value        json.RawMessage `json:"value,omitempty"` // absent = the caller's default
	Variant      string          `json:"variant,omitempty"`
	Reason       string          `json:"reason,omitempty"`
	ErrorCode    string          `json:"errorCode,omitempty"`
	ErrorDetails string          `json:"errorDetails,omitempty"`
	Metadata     metadata        `json:"metadata,omitzero"`
}

// metadata has the details that OFREP's reasons cannot express.
type metadata struct {
	Reason string `json:"dona.reason,omitempty"` // the SDK's, if it differs
	Stale  bool   `json:"dona.stale,omitempty"`
}

// OpenFeature's error codes.
const (
	General        = "GENERAL"
	parseError     = "PARSE_ERROR"
	invalidContext = "INVALID_CONTEXT"
	flagNotFound   = "FLAG_NOT_FOUND"
)

// Response is an HTTP status and a body to encode as JSON.
type Response struct {
	Status int
	Body   any
}

func (r Result) response() Response {
	switch r.ErrorCode {
	case "":
		return Response{http.StatusOK, r}
	case flagNotFound:
		return Response{http.StatusNotFound, r}
	}
	return Response{http.StatusBadRequest, r}
}

// Evaluate handles a query. The error is the store's or ctx's.
func (e *Evaluator) Evaluate(ctx context.Context, q Query) (Response, error) {
	req, failure := parseRequest(q.Body)
	if failure != nil {
		failure.Key = q.Key
		return failure.response(), nil
	}
	p, err := e.program(ctx, q.Service)
	if err != nil {
		return Response{}, err
	}
	if q.Key != "" {
		result, reason := p.evaluate(&q, q.Key, &req)
		if req.Unit != "" && result.ErrorCode == "" && reason != donav1.Reason_REASON_DISABLED {
			e.exposures.add(p.Program, result, reason, req.Unit)
		}
		return result.response(), nil
	}
	// Providers prefetch flags in bulk, so these count as uses but not as exposures.
	results := []Result{}
	for _, key := range q.selectKeys(p.keys) {
		if err := ctx.Err(); err != nil {
			return Response{}, err
		}
		if result, _ := p.evaluate(&q, key, &req); result.ErrorCode != flagNotFound {
			results = append(results, result)
		}
	}
	return Response{http.StatusOK, map[string][]Result{"flags": results}}, nil
}

// evaluate gives the same result for a missing service, a missing flag and a hidden flag.
func (p *program) evaluate(q *Query, key string, req *decide.Request) (Result, donav1.Reason) {
	res, err := decide.FlagResult{}, decide.ErrNoFlag
	if p.Program != nil && (!q.Public || !p.snapshot.ServerOnly(key)) {
		res, err = p.EvaluateFlag(key, req)
	}
	out := Result{Key: key, Variant: res.Variant, ErrorDetails: res.Why}
	switch {
	case err != nil: // the unit was validated with the request
		out.ErrorCode, out.ErrorDetails = flagNotFound, fmt.Sprintf("service %s has no flag %s", q.Service, limits.Quote(key))
	case res.Broken && q.Public: // the cause can name a server-only flag
		out.ErrorCode, out.ErrorDetails = parseError, "the flag's definition is invalid; dona explain shows why"
	case res.Broken:
		out.ErrorCode = parseError
	case res.Reason == donav1.Reason_REASON_ERROR:
		out.ErrorCode = General
	case res.Value != nil:
		out.Value = json.RawMessage(res.Value.JSON())
	case res.Variant != "":
		out.Value = strconv.AppendQuote(nil, res.Variant) // names need no escapes
	}
	if out.ErrorCode == "" {
		out.setReason(flagrule.OpenFeatureReason(res.Reason, res.Everyone, res.Ruled, false))
		out.Metadata.Stale = p.stale
	}
	return out, res.Reason
}

// setReason translates the SDK's reason to one that OFREP lists. The stock Go provider
// returns the caller's default for DISABLED, even if there is a value, and mishandles a
// missing value with any other reason.
func (r *Result) setReason(reason string) {
	switch {
	case r.Value == nil:
		r.Reason = "DISABLED"
	case reason == "DISABLED":
		r.Reason = "STATIC"
	case reason == "DEFAULT": // depends on the context, so it must not be cached as STATIC
		r.Reason = "UNKNOWN"
	default:
		r.Reason = reason
	}
	if r.Reason != reason {
		r.Metadata.Reason = reason
	}
}
