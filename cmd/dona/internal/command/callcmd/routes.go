package callcmd

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp/workload"
	"github.com/dodona-project/dodona/cmd/dona/internal/sidecar"
)

// waitLogInterval is how often a wait without a time limit logs its reason.
const waitLogInterval = 10 * time.Second

// awaitRoutes returns when every service has had a route. If patient is set, it has no time limit,
// and also waits for a service to be created.
func awaitRoutes(ctx context.Context, a *cliapp.App, w *workload.Workload, calls []sidecar.Call, patient bool) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	go func() {
		if err := w.CheckHandshake(ctx, a); err != nil {
			stop(err)
		}
	}()
	routes := sidecar.Routes(w.Client, calls)
	interval := a.Timeout
	if patient {
		interval = waitLogInterval
	}
	timer := time.NewTicker(interval)
	defer timer.Stop()
	for len(routes) > 0 {
		r := routes[0]
		changed := r.Changed()
		if err := checkIdentity(w); err != nil {
			return err
		}
		final, err := r.Check()
		switch {
		case err == nil:
			routes = routes[1:]
			continue
		case final:
			return cliapp.Failf("CALL", "cannot call %s: %v", r.Service, err)
		case errors.Is(err, sidecar.ErrUnknown) && !patient:
			return cliapp.Failf("NOT_FOUND", "cannot call %s: %v", r.Service, err)
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-timer.C:
			if !patient {
				return cliapp.Failf("UNAVAILABLE", "no route to %s within %s: %v", r.Service, interval, err)
			}
			w.Log.Warn("waiting for a route", "service", r.Service, "reason", err)
		}
	}
	return nil
}

// checkIdentity fails if the identity has expired, and a host has refused to renew it. The disk cache
// would supply a route, but every handshake would fail. During an outage, servers may still accept it.
func checkIdentity(w *workload.Workload) error {
	if w.Identity == nil {
		return nil
	}
	_, err := w.Identity.GetX509SVID()
	if code := status.Code(err); code == codes.Unauthenticated || code == codes.PermissionDenied {
		return cliapp.Failf(cliapp.CodeName(code), "%v; pass a new token with --token-file", err)
	}
	return nil
}
