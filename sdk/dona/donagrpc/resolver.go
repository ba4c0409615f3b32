package donagrpc

import (
	"context"
	"errors"

	"google.golang.org/grpc/attributes"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/serviceconfig"

	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/client/inflight"
	"github.com/dodona-project/dodona/sdk/dona"
)

// route is what the calls of one connection are decided by.
type route struct {
	service *client.Service
	config  Config
	calls   *inflight.Set
	rpcs    histories

	credentials  bundle // of the dial options
	choice       client.MTLSChoice
	hasDialer    bool // the application has set one
	forwardsUnit bool
}

// found is what the resolver tells the balancer, as an attribute of its state.
type found struct {
	*route
	endpoints []dona.Endpoint        // including the last resorts
	failed    map[string]func(error) // of the last resorts, by endpoint ID
	stale     bool                   // the client is not in sync with any host
}

type foundKey struct{}

// watcher is the resolver: it tells gRPC the endpoints after each change of the
// service. A change of weights or flags is told too, as calls may wait for one.
type watcher struct {
	cc     resolver.ClientConn
	route  *route
	config *serviceconfig.ParseResult
	cancel context.CancelFunc
	ended  chan struct{}
}

func (w *watcher) run(ctx context.Context) {
	defer close(w.ended)
	for {
		changed := w.route.service.Changed()
		w.tell()
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

func (w *watcher) tell() {
	// Read in this order, because a snapshot is stored before Starting is cleared.
	failed := w.route.service.Status().Problem != nil && !w.route.calls.Starting.Load()
	endpoints, err := w.route.service.Endpoints()
	if err != nil && !errors.As(err, new(*dona.DeniedError)) { // the picker returns a denial
		// Before the first snapshot calls wait, until an attempt to get it failed.
		if failed {
			w.cc.ReportError(err)
		}
		return
	}
	connectionFailed := map[string]func(error){}
	for _, r := range w.route.service.LastResorts() {
		endpoints, connectionFailed[r.Endpoint.ID] = append(endpoints, r.Endpoint), r.Failed
	}
	// The state has no addresses. Another balancer would call them without any rule, and with
	// HTTPS_PROXY, gRPC would replace them with the proxy's.
	state := resolver.State{
		ServiceConfig: w.config,
		Attributes:    attributes.New(foundKey{}, &found{w.route, endpoints, connectionFailed, w.route.service.Status().Stale}),
	}
	// What the balancer makes of it is asked again at the next change: there is
	// nothing to resolve anew.
	_ = w.cc.UpdateState(state)
}

// ResolveNow does nothing: the host pushes what changes.
func (w *watcher) ResolveNow(resolver.ResolveNowOptions) {}

func (w *watcher) Close() {
	w.cancel()
	<-w.ended
}
