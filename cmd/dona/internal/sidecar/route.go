package sidecar

import (
	"errors"
	"fmt"

	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/sdk/dona"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// ErrUnknown is the result of [Route.Check] for a service that has not been created.
var ErrUnknown = errors.New("the hosts do not know this service; see dona services")

// A Route is the way from a local port to a service.
type Route struct {
	Call
	service *client.Service
}

// Routes starts to watch the services.
func Routes(c *dona.Client, calls []Call) (routes []Route) {
	for _, call := range calls {
		routes = append(routes, Route{call, (*client.Client)(c).Service(call.Service)})
	}
	return routes
}

// Changed returns a channel that is closed when the result of Check may have changed.
func (r Route) Changed() <-chan struct{} { return r.service.Changed() }

// Check returns why a call would fail now, and whether only a change of settings can fix that.
// It makes no pick, which the auditor's page would count as a call.
func (r Route) Check() (final bool, _ error) {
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
		return false, ErrUnknown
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
