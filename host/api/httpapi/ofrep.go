package httpapi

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

	"github.com/dodona-project/dodona/host/api/admission"
	"github.com/dodona-project/dodona/host/api/ofrep"
	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/internal/spec/limits"
)

var ofrepStatus = map[codes.Code]int{
	codes.InvalidArgument: http.StatusBadRequest, codes.Unauthenticated: http.StatusUnauthorized, codes.PermissionDenied: http.StatusForbidden,
	codes.ResourceExhausted: http.StatusTooManyRequests, codes.Unavailable: http.StatusServiceUnavailable,
}

// OFREP returns the handler of routes with the path value "service" and, for a single flag,
// "key". flags is nil while the host waits for its store.
//
// A request with an API token may come from any web origin, because a browser never adds
// a token by itself. Other authenticated requests must pass sameOrigin. Every origin may
// read the errors.
func (h *Handler) OFREP(flags *ofrep.Evaluator, sameOrigin func(http.HandlerFunc) http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		header := w.Header()
		header.Set("Access-Control-Allow-Origin", "*")
		header.Set("Access-Control-Expose-Headers", "ETag, Retry-After")
		switch {
		case r.Method == http.MethodOptions:
			header.Set("Access-Control-Allow-Headers", "Authorization, *")
			header.Set("Access-Control-Max-Age", "7200")
			w.WriteHeader(http.StatusNoContent)
		case r.PathValue("service") == "":
			http.Error(w, "the OFREP path must be /services/SERVICE/ofrep/v1/evaluate/flags; check the provider's base URL", http.StatusNotFound)
		case r.Method != http.MethodPost:
			header.Set("Allow", "OPTIONS, POST")
			http.Error(w, "the HTTP method must be POST", http.StatusMethodNotAllowed)
		default:
			h.serveOFREP(w, r, flags, sameOrigin)
		}
	}
}

func (h *Handler) serveOFREP(w http.ResponseWriter, r *http.Request, flags *ofrep.Evaluator, sameOrigin func(http.HandlerFunc) http.HandlerFunc) {
	if key := r.Header.Get("X-API-Key"); key != "" && r.Header.Get("Authorization") == "" {
		r = r.Clone(r.Context())
		r.Header.Set("Authorization", "Bearer "+key)
	}
	c, err := h.guard.Authenticate(r)
	if err != nil {
		writeOFREP(w, r, ofrepError(r, h.guard.Reject(admission.OFREPMethod, err)))
		return
	}
	serve := func(w http.ResponseWriter, r *http.Request) { writeOFREP(w, r, h.evaluate(r, c, flags)) }
	if !c.Token {
		serve = sameOrigin(serve)
	}
	serve(w, r)
}

func ofrepError(r *http.Request, err error) ofrep.Response {
	return ofrep.Response{
		Status: cmp.Or(ofrepStatus[status.Code(err)], http.StatusInternalServerError),
		Body:   ofrep.Result{Key: r.PathValue("key"), ErrorCode: ofrep.General, ErrorDetails: status.Convert(err).Message()},
	}
}

func (h *Handler) evaluate(r *http.Request, c admission.Client, flags *ofrep.Evaluator) (resp ofrep.Response) {
	err := h.guard.Serve(r.Context(), c, admission.OFREPMethod, false, nil, func(ctx context.Context, maxBytes int) error {
		name := r.PathValue("service")
		if err := cmp.Or(refusal.Check("service", limits.Service(name)), c.CheckName(identity.Service, "service", name)); err != nil {
			return err
		}
		if !c.CanSee(name) {
			return refusal.New(refusal.Denied, "this credential does not cover service %s; dona whoami lists its services", name)
		}
		body, err := io.ReadAll(io.LimitReader(r.Body, int64(maxBytes)+1))
		if err != nil || len(body) > maxBytes {
			return refusal.New(refusal.Invalid, "the request body is truncated or larger than %d bytes", maxBytes)
		}
		resp, err = flags.Evaluate(ctx, ofrep.Query{Service: name, Key: r.PathValue("key"), Only: r.URL.Query()["flags"], Public: c.Public, Body: body})
		return err
	})
	if err != nil {
		return ofrepError(r, err)
	}
	return resp
}

func writeOFREP(w http.ResponseWriter, r *http.Request, resp ofrep.Response) {
	body, err := json.Marshal(resp.Body)
	if err != nil {
		http.Error(w, "cannot encode the response", http.StatusInternalServerError)
		return
	}
	h := w.Header()
	h.Set("Content-Type", jsonType)
	h.Set("Cache-Control", "no-store")
	h.Set("X-Content-Type-Options", "nosniff")
	switch {
	case resp.Status == http.StatusUnauthorized:
		h.Set("WWW-Authenticate", bearerChallenge)
		h.Set("Connection", "close") // a new certificate needs a new handshake
	case resp.Status == http.StatusTooManyRequests:
		h.Set("Retry-After", "1")
	case resp.Status == http.StatusOK && r.PathValue("key") == "":
		// The tag covers the results, which depend on the context and the time as well as
		// on the snapshot. Every host computes the same one.
		tag := fmt.Sprintf(`"%.16x"`, sha256.Sum256(body))
		h.Set("ETag", tag)
		if slices.ContainsFunc(r.Header.Values("If-None-Match"), func(list string) bool { return strings.Contains(list, tag) }) {
			w.WriteHeader(http.StatusNotModified)
			return
		}
	}
	w.WriteHeader(resp.Status)
	_, _ = w.Write(append(body, '\n'))
}
