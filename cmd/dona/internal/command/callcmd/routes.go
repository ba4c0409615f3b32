package callcmd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp/workload"
	"github.com/dodona-project/dodona/cmd/dona/internal/sidecar"
	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// waitLogInterval is how often a wait without a time limit logs its reason.
const waitLogInterval = 10 * time.Second

var errUnknown = errors.New("the hosts do not know this service; see dona services")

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
	var routes []route
	for _, call := range calls { // this starts all the watches
		routes = append(routes, route{call, (*client.Client)(w.Client).Service(call.Service)})
	}
	interval := a.Timeout
	if patient {
		interval = waitLogInterval
	}
	timer := time.NewTicker(interval)
	defer timer.Stop()
	for len(routes) > 0 {
		r := routes[0]
		changed := r.service.Changed()
		if err := checkIdentity(w); err != nil {
			return err
		}
		final, err := r.check()
		switch {
		case err == nil:
			routes = routes[1:]
			continue
		case final:
			return cliapp.Failf("CALL", "cannot call %s: %v", r.Service, err)
		case errors.Is(err, errUnknown) && !patient:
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

// A route is the way from a local port to a service.
type route struct {
	sidecar.Call
	service *client.Service
}

// check returns why a call would fail now, and whether only a change of settings can fix that.
// It makes no pick, which the auditor's page would count as a call.
func (r route) check() (final bool, _ error) {
	trace, err := r.service.Explain(decide.Request{})
	if err != nil {
		_, denied := errors.AsType[*decide.DeniedError](err)
		return denied, err
	}
	watch, isTCP := r.service.Status(), r.service.Settings().Connection.GetTcp()
	switch {
	case isTCP && !r.TCP:
		return true, fmt.Errorf("it is a TCP service; use tcp:%s", r.Service)
	case trace.Version == 0 && !watch.Stale:
		return false, errUnknown
	case trace.Result.Error != "" && watch.Problem != nil:
		return false, fmt.Errorf("%s; %w", trace.Result.Error, watch.Problem)
	case trace.Result.Error != "":
		return trace.Unplaced, errors.New(trace.Result.Error)
	case r.TCP && !isTCP:
		return true, errors.New("it is not a TCP service; remove tcp:, or run the service with --tcp")
	}
	_, err = r.service.TLSFor(&trace.Result.Endpoint)
	return true, err
}
