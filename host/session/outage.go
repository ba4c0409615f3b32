package session

import (
	"errors"
	"time"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol"
)

// watchStore is given the result of each sweep. A host that cannot use a shared store for
// a lease's lifetime ends its streams, because it cannot record their heartbeats. The clients
// then register with another host, well before that one would expire their leases.
func (r *Registry) watchStore(sweepErr error) {
	switch {
	case !r.shared || sweepErr == nil || errors.Is(sweepErr, store.ErrDamaged):
		r.failingSince = time.Time{}
		r.evicted.Store(false)
	case r.failingSince.IsZero():
		r.failingSince = time.Now()
	case time.Since(r.failingSince) >= r.rules.TTL():
		r.failingSince = time.Now()
		r.evicted.Store(true)
		r.stopStreams(&refusal.Error{Kind: refusal.Unavailable, Reason: "store", Cause: protocol.StoreUnavailable,
			Text: "the store is unavailable, so this host cannot renew the lease; register with another host"})
	}
}

// pauseGrace is how long leases are kept after a pause. Clients whose streams were ended
// need as long to return as after a restart.
func (r *Registry) pauseGrace() time.Duration {
	if r.evicted.Load() {
		return max(r.rules.TTL(), r.rules.Restart)
	}
	return r.rules.TTL()
}

const (
	// reconnectWait covers the 30 s for which a client avoids a host that rejected it.
	reconnectWait = 35 * time.Second
	// maxReconnectWait keeps a flood of connections from preserving dead endpoints.
	maxReconnectWait = 5 * time.Minute
)

// AwaitReconnects postpones the expiry of leases that have no stream on this host. Call it when
// the host is too busy to accept a connection, which may have been an endpoint's.
func (r *Registry) AwaitReconnects() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.backlogSeen) > reconnectWait {
		r.backlogBegan = time.Now()
	}
	r.backlogSeen = time.Now()
}

func (r *Registry) mayBeReconnecting(n name) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return time.Since(r.backlogSeen) <= reconnectWait && time.Since(r.backlogBegan) <= maxReconnectWait && r.streams[n] == nil
}
