package donagrpc

import (
	"errors"
	"fmt"
	"sync/atomic"

	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/resolver"

	"github.com/dodona-project/dodona/internal/client/inflight"
)

type balancerBuilder struct{}

func (balancerBuilder) Name() string { return Scheme }

func (balancerBuilder) Build(cc balancer.ClientConn, _ balancer.BuildOptions) balancer.Balancer {
	return &connections{cc: cc}
}

// connections is the balancer: a connection to each address of the newest
// snapshot. gRPC calls its methods and listeners one after the other. What a
// connection that becomes ready costs does not depend on how many there are.
type connections struct {
	cc       balancer.ClientConn
	found    *found                   // nil before the first
	byTarget map[target]*connection   // shared with pickers: replaced, never changed
	unready  map[*connection]struct{} // of them
	waiting  int                      // of those that are unready: they have not failed
}

// connection is one to an address, shared by the endpoints that have it.
type connection struct {
	sub     balancer.SubConn
	created inflight.Moment
	isMTLS  bool
	ready   atomic.Bool // state is Ready, for pickers
	failed  atomic.Bool // since it was created or last ready, so calls do not wait for it

	socket atomic.Pointer[socket] // set before ready

	// lastError is set before failed, because older pickers also see that change.
	lastError atomic.Pointer[error]

	// Owned by the balancer.
	ids   []string // of the endpoints at the address
	state connectivity.State
}

func (b *connections) UpdateClientConnState(s balancer.ClientConnState) error {
	found, ok := s.ResolverState.Attributes.Value(foundKey{}).(*found)
	if !ok {
		err := fmt.Errorf("the %s balancer needs its own resolver; use a target of the form %s:///<service>", Scheme, Scheme)
		b.ResolverError(err)
		return err
	}
	reconnected := b.found != nil && b.found.stale && !found.stale // the network may be back
	b.found = found
	was := b.byTarget
	b.byTarget = make(map[target]*connection, len(found.endpoints))
	var made []*connection
	for i := range found.endpoints {
		to := found.targetOf(&found.endpoints[i])
		if to.security == noConnection {
			continue
		}
		c := b.byTarget[to]
		if c == nil {
			c = was[to]
			// A returning endpoint may have lost the old connection. A new one also skips the reconnect backoff.
			returned := c != nil && c.created < found.calls.Returns.Last(to.address)
			worthRetrying := c != nil && reconnected && c.failed.Load()
			if c == nil || returned || worthRetrying {
				if c = b.connection(to); c == nil {
					continue
				}
				made = append(made, c)
			}
			c.ids = nil
			b.byTarget[to] = c
		}
		c.ids = append(c.ids, found.endpoints[i].ID)
	}
	b.unready, b.waiting = map[*connection]struct{}{}, 0
	for _, c := range b.byTarget {
		b.count(c)
	}
	for to, c := range was {
		if b.byTarget[to] != c {
			c.sub.Shutdown() // calls that run on it go on
		}
	}
	b.publish()
	for _, c := range made {
		c.sub.Connect()
	}
	return nil
}

// connection creates a connection without opening it. It returns nil if gRPC rejects the request.
func (b *connections) connection(to target) *connection {
	c := &connection{state: connectivity.Idle, created: inflight.Now(), isMTLS: to.security == mutualTLS}
	creds := b.found.credentials
	if c.isMTLS {
		creds.transport = credentials.NewTLS(b.found.service.MTLSConfig())
	}
	creds.transport = socketRecorder{creds.transport, to.address, b.found.hasDialer, &c.socket}
	//nolint:staticcheck // there is no other way; one address is what it will take
	sub, err := b.cc.NewSubConn([]resolver.Address{{Addr: to.address}}, balancer.NewSubConnOptions{
		CredsBundle:        creds, // deprecated, but nothing else overrides the dial options
		HealthCheckEnabled: true,
		StateListener:      func(s balancer.SubConnState) { b.moved(to, c, s) },
	})
	if err != nil {
		return nil
	}
	c.sub = sub
	return c
}

// count and uncount keep unready and waiting by what a connection is.
func (b *connections) count(c *connection) {
	if c.state == connectivity.Ready {
		return
	}
	b.unready[c] = struct{}{}
	if !c.failed.Load() {
		b.waiting++
	}
}

func (b *connections) uncount(c *connection) {
	if _, there := b.unready[c]; there {
		delete(b.unready, c)
		if !c.failed.Load() {
			b.waiting--
		}
	}
}

func (b *connections) moved(to target, c *connection, s balancer.SubConnState) {
	if b.byTarget[to] != c {
		c.ready.Store(false)
		return // it was given up
	}
	b.uncount(c)
	was := c.state
	c.state = s.ConnectivityState
	c.ready.Store(c.state == connectivity.Ready)
	switch c.state {
	case connectivity.Ready:
		c.failed.Store(false)
	case connectivity.TransientFailure:
		c.lastError.Store(&s.ConnectionError)
		c.failed.Store(true)
		for _, id := range c.ids {
			if failed := b.found.failed[id]; failed != nil {
				failed(s.ConnectionError)
			}
		}
	}
	b.count(c)
	if c.state == connectivity.Idle {
		c.sub.Connect()
	}
	if was != connectivity.Ready && (c.state == connectivity.Idle || c.state == connectivity.Connecting) {
		return // no call is decided differently
	}
	b.publish()
}

func (b *connections) ResolverError(err error) {
	if b.found != nil {
		return // go on by what is known
	}
	b.cc.UpdateState(balancer.State{ConnectivityState: connectivity.TransientFailure, Picker: broken{errors.New(err.Error())}})
}

// publish gives gRPC a picker for the connections as they are.
func (b *connections) publish() {
	if b.found == nil {
		return
	}
	p := &picker{found: b.found, byTarget: b.byTarget, ready: len(b.byTarget) - len(b.unready), away: b.away()}
	state := connectivity.TransientFailure
	switch {
	case p.ready > 0:
		state = connectivity.Ready
	case b.waiting > 0:
		state = connectivity.Connecting
	}
	b.cc.UpdateState(balancer.State{ConnectivityState: state, Picker: p})
}

// away returns the ids of endpoints that are not connected, none when they are many.
func (b *connections) away() []string {
	if len(b.unready) > maxAway {
		return nil
	}
	var ids []string
	for c := range b.unready {
		if ids = append(ids, c.ids...); len(ids) > maxAway {
			return nil
		}
	}
	return ids
}

func (b *connections) UpdateSubConnState(balancer.SubConn, balancer.SubConnState) {}

// ExitIdle does nothing: connections are opened without being asked for.
func (b *connections) ExitIdle() {}

func (b *connections) Close() {}

// broken is the picker while there is nothing to pick from. Its error has no status
// inside, which would end calls that wait for readiness.
type broken struct{ err error }

func (p broken) Pick(balancer.PickInfo) (balancer.PickResult, error) {
	return balancer.PickResult{}, p.err
}
