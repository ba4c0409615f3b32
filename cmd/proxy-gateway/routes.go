package main

import (
	"errors"

	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/forward"
	"github.com/dodona-project/dodona/sdk/worker"
	"github.com/dodona-project/dodona/sdk/worker/upstream"
)

// routes has the data path go by a worker's view.
type routes struct{ worker *worker.Worker }

// Route implements forward.Routes.
func (r routes) Route(q *worker.Request) (*worker.Routing, bool) { return r.worker.Route(q) }

// Pick implements forward.Routes.
func (r routes) Pick(routing *worker.Routing, q *worker.Request, tried []string, accept func(string) bool) (forward.Lease, bool) {
	l, err := r.worker.PickIf(routing, routing.Key(q), tried, accept)
	if err != nil {
		return nil, errors.Is(err, worker.ErrFull)
	}
	return &lease{l}, false
}

// Proxies implements forward.Routes.
func (routes) Proxies(routing *worker.Routing) []string { return routing.ProxyIDs() }

// PickProxy implements forward.Routes.
func (r routes) PickProxy(routing *worker.Routing, id string) (forward.Lease, bool) {
	l, err := r.worker.PickProxy(routing, id)
	if err != nil {
		return nil, errors.Is(err, worker.ErrNoProxy)
	}
	return &lease{l}, false
}

// Current implements forward.Routes.
func (r routes) Current(id string, version uint32) bool {
	v := r.worker.View()
	if v == nil {
		return false
	}
	p := v.Proxy(id)
	return p != nil && p.CredentialVersion == version
}

var _ forward.LabelKeys = routes{}

// LabelKeys implements forward.LabelKeys.
func (r routes) LabelKeys() []string {
	if v := r.worker.View(); v != nil {
		return v.LabelKeys()
	}
	return nil
}

// address returns a proxy's host:port, or "" if it has left the snapshot.
func (r routes) address(id string) string {
	if p := r.worker.View().Proxy(id); p != nil {
		return p.Via.Address()
	}
	return ""
}

// lease is a worker's lease as the data path knows it.
type lease struct{ worker.Lease }

func (l *lease) ProxyID() string           { return l.Proxy.ID }
func (l *lease) CredentialVersion() uint32 { return l.Proxy.CredentialVersion }
func (l *lease) Via() upstream.Proxy       { return l.Proxy.Via }
func (l *lease) Reusable() bool            { return l.Proxy.Labels["dodona.reuse"] != "false" }
func (l *lease) Unlisted() bool            { return l.Proxy.Labels["dodona.unlisted"] == "true" }
