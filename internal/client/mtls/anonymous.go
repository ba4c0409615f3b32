package mtls

import (
	"maps"
	"slices"
	"sync"
	"time"
)

const (
	// anonymousMemory outlasts several heartbeats, which carry the addresses to a host.
	anonymousMemory = time.Minute
	maxAnonymous    = 32 // addresses in one heartbeat
)

// anonymousCallers are the connections that were admitted without a certificate, and the addresses
// of those that have closed recently. The zero value is empty, and safe for concurrent use.
type anonymousCallers struct {
	mu     sync.Mutex
	conns  map[*Conn]*Server // that has admitted it
	closed map[string]time.Time
}

func (a *anonymousCallers) add(c *Conn, admittedBy *Server) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.conns == nil {
		a.conns, a.closed = map[*Conn]*Server{}, map[string]time.Time{}
	}
	a.conns[c] = admittedBy
}

func (a *anonymousCallers) remove(c *Conn) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.conns[c] == nil {
		return
	}
	delete(a.conns, c)
	a.expire()
	address := hostOf(c.RemoteAddr())
	if _, known := a.closed[address]; known || len(a.closed) < maxAnonymous {
		a.closed[address] = time.Now()
	}
}

func (a *anonymousCallers) expire() {
	maps.DeleteFunc(a.closed, func(_ string, at time.Time) bool { return time.Since(at) > anonymousMemory })
}

func (a *anonymousCallers) open() map[*Conn]*Server {
	a.mu.Lock()
	defer a.mu.Unlock()
	return maps.Clone(a.conns)
}

// addresses returns at most maxAnonymous, in order.
func (a *anonymousCallers) addresses() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.expire()
	all := slices.Collect(maps.Keys(a.closed))
	for c := range a.conns {
		all = append(all, hostOf(c.RemoteAddr()))
	}
	slices.Sort(all)
	all = slices.Compact(all)
	return all[:min(len(all), maxAnonymous)]
}
