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

	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/internal/access"
	"github.com/dodona-project/dodona/host/internal/admission"
	"github.com/dodona-project/dodona/host/internal/ofrep"
	"github.com/dodona-project/dodona/host/limits"
	"github.com/dodona-project/dodona/host/refusal"
)

var ofrepStatus = map[codes.Code]int{
	codes.InvalidArgument: http.StatusBadRequest, codes.Unauthenticated: http.StatusUnauthorized, codes.PermissionDenied: http.StatusForbidden,
	codes.ResourceExhausted: http.StatusTooManyRequests, codes.Unavailable: http.StatusServiceUnavailable,
}

// OFREP returns the handler of routes with the path value "service" and, for a single flag,
// "key". flags is nil while the host waits for its store.
//
// A request with an API token may come from any web origin, because a browser never adds
// a token by itself. Other requests must pass sameOrigin.
func (h *Handler) OFREP(flags *ofrep.Evaluator, sameOrigin func(http.HandlerFunc) http.HandlerFunc) http.HandlerFunc {
	serve := func(w http.ResponseWriter, r *http.Request) {
		resp, err := h.evaluate(r, flags)
		if err != nil {
			resp.Status = cmp.Or(ofrepStatus[status.Code(err)], http.StatusInternalServerError)
			resp.Body = ofrep.Result{Key: r.PathValue("key"), ErrorCode: ofrep.General, ErrorDetails: status.Convert(err).Message()}
		}
		writeOFREP(w, r, resp)
	}
	restricted := sameOrigin(serve)
	return func(w http.ResponseWriter, r *http.Request) {
		if key := r.Header.Get("X-API-Key"); key != "" && r.Header.Get("Authorization") == "" {
			r = r.Clone(r.Context())
			r.Header.Set("Authorization", "Bearer "+key)
		}
		scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
		switch header := w.Header(); {
		case r.Method == http.MethodOptions:
			header.Set("Access-Control-Allow-Origin", "*")
			header.Set("Access-Control-Allow-Headers", "Authorization, *")
			header.Set("Access-Control-Max-Age", "7200")
			w.WriteHeader(http.StatusNoContent)
		case strings.EqualFold(scheme, "Bearer") && access.IsToken(token):
			header.Set("Access-Control-Allow-Origin", "*")
			header.Set("Access-Control-Expose-Headers", "ETag, Retry-After")
			serve(w, r)
		default:
			restricted(w, r)
		}
	}
}

func (h *Handler) evaluate(r *http.Request, flags *ofrep.Evaluator) (resp ofrep.Response, err error) {
	c, err := h.guard.Authenticate(r)
	if err != nil {
		return resp, h.guard.Reject(admission.OFREPMethod, err)
	}
	err = h.guard.Serve(r.Context(), c, admission.OFREPMethod, false, nil, func(ctx context.Context, maxBytes int) error {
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
		resp, err = flags.Evaluate(ctx, name, r.PathValue("key"), body)
		return err
	})
	return resp, err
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
