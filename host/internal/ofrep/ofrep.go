// Package ofrep evaluates flags for clients of the OpenFeature Remote Evaluation
// Protocol, with the SDK's evaluator. Package api provides the routes and access control.
package ofrep

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"sync"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"

	"github.com/dodona-project/dodona/host/limits"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/sdk/dona/decide"
	"github.com/dodona-project/dodona/sdk/shared/flagrule"
)

// Evaluator is safe for concurrent use. Its exported fields are set once.
type Evaluator struct {
	Store   store.Store
	Plane   *service.Plane
	Reports *service.Reports

	programs  sync.Map // *cachedProgram by service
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

// Evaluate handles a request body for one flag, or for all flags if key is empty. The
// error is the store's or ctx's.
func (e *Evaluator) Evaluate(ctx context.Context, name, key string, body []byte) (Response, error) {
	req, failure := parseRequest(body)
	if failure != nil {
		failure.Key = key
		return failure.response(), nil
	}
	p, err := e.program(ctx, name)
	if err != nil {
		return Response{}, err
	}
	if p.Program == nil {
		return Result{Key: key, ErrorCode: flagNotFound, ErrorDetails: "service " + name + " not found"}.response(), nil
	}
	if key != "" {
		result, reason := p.evaluate(key, &req)
		if req.Unit != "" && result.ErrorCode == "" && reason != donav1.Reason_REASON_DISABLED {
			e.exposures.add(p.Program, result, reason, req.Unit)
		}
		return result.response(), nil
	}
	// Providers prefetch flags in bulk, so these are not exposures.
	results := make([]Result, len(p.keys))
	for i, key := range p.keys {
		if err := ctx.Err(); err != nil {
			return Response{}, err
		}
		results[i], _ = p.evaluate(key, &req)
	}
	return Response{http.StatusOK, map[string][]Result{"flags": results}}, nil
}

func (p *program) evaluate(key string, req *decide.Request) (Result, donav1.Reason) {
	res, err := p.EvaluateFlag(key, req)
	out := Result{Key: key, Variant: res.Variant, ErrorDetails: res.Why}
	switch {
	case err != nil: // the unit was validated with the request
		out.ErrorCode, out.ErrorDetails = flagNotFound, fmt.Sprintf("service %s has no flag %s", p.Service(), limits.Quote(key))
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
		out.Reason = flagrule.OpenFeatureReason(res.Reason, res.Everyone, res.Ruled, p.stale)
	}
	return out, res.Reason
}
