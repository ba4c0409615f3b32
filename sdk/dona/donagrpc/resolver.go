package donagrpc

import (
	"context"

	"google.golang.org/grpc/attributes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/serviceconfig"

	"github.com/dodona-project/dodona/sdk/dona"
	"github.com/dodona-project/dodona/sdk/dona/internal/flight"
)

// route is what the calls of one connection are decided by.
type route struct {
	service *dona.Service
	config  Config
	calls   *flight.Set
	rpcs    histories

	credentials  credentials.Bundle // nil = those of the dial options
	forwardsUnit bool
}

// found is what the resolver tells the balancer, as an attribute of its state.
type found struct {
	*route
	endpoints []dona.Endpoint   // including the last resorts
	refused   map[string]func() // of the last resorts, by endpoint ID
	stale     bool              // the client is not in sync with any host

	// provisional means that the endpoints are from disk, and a host may be about to replace them.
	provisional bool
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

	waited bool // a host has had its moment to replace a snapshot from disk
}

func (w *watcher) run(ctx context.Context) {
	defer close(w.ended)
	for {
		changed := w.route.service.Changed()
		if w.tell() {
			_ = w.route.service.Ready(ctx) // waits briefly for a host; there is a snapshot either way
			w.waited = true
			continue
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// tell reports whether it has published provisional endpoints.
func (w *watcher) tell() (provisional bool) {
	endpoints, err := w.route.service.Endpoints()
	if err != nil {
		// Before the first snapshot calls wait, until an attempt to get it failed.
		if w.route.service.Status().Problem != nil {
			w.cc.ReportError(err)
		}
		return false
	}
	refused := map[string]func(){}
	for _, r := range flight.LastResorts(w.route.service) {
		endpoints, refused[r.Endpoint.ID] = append(endpoints, r.Endpoint), r.Refused
	}
	provisional = w.route.service.Status().FromDisk && !w.waited
	state := resolver.State{
		Endpoints:     make([]resolver.Endpoint, 0, len(endpoints)),
		ServiceConfig: w.config,
		Attributes:    attributes.New(foundKey{}, &found{w.route, endpoints, refused, w.route.service.Status().Stale, provisional}),
	}
	seen := make(map[string]bool, len(endpoints))
	for i := range endpoints {
		if a := endpoints[i].Address; !seen[a] {
			seen[a] = true
			state.Endpoints = append(state.Endpoints, resolver.Endpoint{Addresses: []resolver.Address{{Addr: a}}})
		}
	}
	// What the balancer makes of it is asked again at the next change: there is
	// nothing to resolve anew.
	_ = w.cc.UpdateState(state)
	return provisional
}

// ResolveNow does nothing: the host pushes what changes.
func (w *watcher) ResolveNow(resolver.ResolveNowOptions) {}

func (w *watcher) Close() {
	w.cancel()
	<-w.ended
}
