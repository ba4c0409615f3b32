package httpapi

import (
	"context"
	"net/http"

	"github.com/hashicorp/go-hclog"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/host/api/admission"
	"github.com/dodona-project/dodona/host/api/authz"
	"github.com/dodona-project/dodona/host/api/rpcstatus"
	"github.com/dodona-project/dodona/host/pool/rest"
)

var adminRole = []authz.Role{authz.Admin}

// ProtectMetrics admits only admins and viewers, because metrics describe every
// service. Load shedding does not apply.
func (h *Handler) ProtectMetrics(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch c, err := h.guard.Authenticate(r); {
		case status.Code(err) == codes.Unauthenticated:
			w.Header().Set("Connection", "close")
			w.Header().Set("WWW-Authenticate", bearerChallenge)
			http.Error(w, status.Convert(err).Message(), http.StatusUnauthorized)
		case err != nil:
			http.Error(w, status.Convert(err).Message(), http.StatusServiceUnavailable)
		case !c.HasRole(authz.Admin, authz.Viewer):
			http.Error(w, "only admins and viewers may read metrics; use a viewer token", http.StatusForbidden)
		default:
			next.ServeHTTP(w, r)
		}
	})
}

// AdmitREST implements [rest.Options.Admit]. Extraction tokens are recognized only
// here, which confines them to the /v1 routes.
func (h *Handler) AdmitREST(r *http.Request, method, tokenActor string, call func(ctx context.Context, actor string) error) error {
	c, err := h.guard.Authenticate(r)
	switch {
	case err == nil && c.HasRole(authz.Admin):
	case tokenActor != "":
		c.Caller = &authz.Caller{Actor: tokenActor, Roles: adminRole}
	case err != nil:
		return restError(h.guard.Reject(method, err))
	case !c.HasRole(authz.Admin, authz.Viewer, authz.Deployer):
		return restError(h.guard.Reject(method, admission.ErrNoCredential))
	}
	var failed error
	err = h.guard.Serve(r.Context(), c, method, false, nil, func(ctx context.Context, _ int) error {
		failed = call(ctx, c.Actor)
		return rpcstatus.FromError(hclog.NewNullLogger(), method, failed) // for the metrics; package rest logs it
	})
	if failed != nil {
		return failed
	}
	return restError(err)
}

// restError converts an admission status to the errors that package rest renders.
func restError(err error) error {
	if status.Code(err) == codes.Unauthenticated {
		return rest.ErrUnauthenticated
	}
	return rpcstatus.ToRefusal(err)
}
