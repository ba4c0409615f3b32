package api

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/internal/access"
	"github.com/dodona-project/dodona/host/internal/ofrep"
	"github.com/dodona-project/dodona/host/limits"
	"github.com/dodona-project/dodona/host/refusal"
)

// ofrepMethod stands for both OFREP routes in metrics and rate limits.
const ofrepMethod = "/ofrep/v1/evaluate/flags"

// ofrepRule is not in Policy, which lists gRPC methods.
var ofrepRule = Rule{Roles: []Role{Evaluator, Workload, Deployer, Admin}, MaxBytes: 64 << 10, Rate: 10_000, Burst: 20_000}

func ruleOf(method string) Rule {
	if method == ofrepMethod {
		return ofrepRule
	}
	return Policy[method]
}

var ofrepStatus = map[codes.Code]int{
	codes.InvalidArgument: http.StatusBadRequest, codes.Unauthenticated: http.StatusUnauthorized, codes.PermissionDenied: http.StatusForbidden,
	codes.ResourceExhausted: http.StatusTooManyRequests, codes.Unavailable: http.StatusServiceUnavailable,
}

// OFREP returns the handler of routes with the path value "service" and, for a single flag,
// "key". flags is nil while the host waits for its store.
//
// A request with an API token may come from any web origin, because a browser never adds
// a token by itself. Other requests must pass sameOrigin.
func (e *Edge) OFREP(flags *ofrep.Evaluator, sameOrigin func(http.HandlerFunc) http.HandlerFunc) http.HandlerFunc {
	serve := func(w http.ResponseWriter, r *http.Request) {
		response, err := e.evaluate(r, flags)
		if err != nil {
			response.Status = cmp.Or(ofrepStatus[status.Code(err)], http.StatusInternalServerError)
			response.Body = ofrep.Result{Key: r.PathValue("key"), ErrorCode: ofrep.General, ErrorDetails: status.Convert(err).Message()}
		}
		writeOFREP(w, r, response)
	}
	restricted := sameOrigin(serve)
	return func(w http.ResponseWriter, r *http.Request) {
		if key := r.Header.Get("X-API-Key"); key != "" && r.Header.Get("Authorization") == "" {
			r = r.Clone(r.Context())
			r.Header.Set("Authorization", "Bearer "+key)
		}
		scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
		switch h := w.Header(); {
		case r.Method == http.MethodOptions:
			h.Set("Access-Control-Allow-Origin", "*")
			h.Set("Access-Control-Allow-Headers", "Authorization, *")
			h.Set("Access-Control-Max-Age", "7200")
			w.WriteHeader(http.StatusNoContent)
		case strings.EqualFold(scheme, "Bearer") && access.IsToken(token):
			h.Set("Access-Control-Allow-Origin", "*")
			h.Set("Access-Control-Expose-Headers", "ETag, Retry-After")
			serve(w, r)
		default:
			restricted(w, r)
		}
	}
}

func (e *Edge) evaluate(r *http.Request, flags *ofrep.Evaluator) (response ofrep.Response, err error) {
	c, err := e.guard.authenticate(r)
	if err != nil {
		return response, e.guard.reject(ofrepMethod, err)
	}
	err = e.guard.serve(r.Context(), c, ofrepMethod, false, nil, func(ctx context.Context, maxBytes int) error {
		name := r.PathValue("service")
		if err := cmp.Or(refusal.Check("service", limits.Service(name)), c.is(identity.Service, "service", name)); err != nil {
			return err
		}
		if !c.sees(name) {
			return refusal.New(refusal.Denied, "this credential does not cover service %s; dona whoami lists its services", name)
		}
		body, err := io.ReadAll(io.LimitReader(r.Body, int64(maxBytes)+1))
		if err != nil || len(body) > maxBytes {
			return refusal.New(refusal.Invalid, "the request body is truncated or larger than %d bytes", maxBytes)
		}
		response, err = flags.Evaluate(ctx, name, r.PathValue("key"), body)
		return err
	})
	return response, err
}

func writeOFREP(w http.ResponseWriter, r *http.Request, response ofrep.Response) {
	body, err := json.Marshal(response.Body)
	if err != nil {
		http.Error(w, "cannot encode the response", http.StatusInternalServerError)
		return
	}
	h := w.Header()
	h.Set("Content-Type", jsonType)
	h.Set("Cache-Control", "no-store")
	h.Set("X-Content-Type-Options", "nosniff")
	switch {
	case response.Status == http.StatusUnauthorized:
		h.Set("WWW-Authenticate", bearerChallenge)
		h.Set("Connection", "close") // a new certificate needs a new handshake
	case response.Status == http.StatusTooManyRequests:
		h.Set("Retry-After", "1")
	case response.Status == http.StatusOK && r.PathValue("key") == "":
		// The tag covers the results, which depend on the context and the time as well as
		// on the snapshot. Every host computes the same one.
		tag := fmt.Sprintf(`"%.16x"`, sha256.Sum256(body))
		h.Set("ETag", tag)
		if slices.ContainsFunc(r.Header.Values("If-None-Match"), func(list string) bool { return strings.Contains(list, tag) }) {
			w.WriteHeader(http.StatusNotModified)
			return
		}
	}
	w.WriteHeader(response.Status)
	_, _ = w.Write(append(body, '\n'))
}
