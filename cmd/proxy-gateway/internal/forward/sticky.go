package forward

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/outlier"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"github.com/dodona-project/dodona/sdk/worker"
)

// maxSticky limits the bindings. Beyond it, the least recently used one is evicted.
const maxSticky = 1 << 16

// activeFor is how long after its last request a session counts in the reports to the hosts.
const activeFor = 30 * time.Minute

// moveAfter is how many requests in a row must fail without a retry to move a failover session.
const moveAfter = 2

// sticky binds sessions to proxies. A binding is made under the same lock as the pick, so
// concurrent first requests share a proxy. Callers of its methods hold mu.
type sticky struct {
	mu      sync.Mutex
	entries *simplelru.LRU[sessionKey, *binding] // nil until the first binding
}

// sessionKey identifies a client by name or else address, and one of its sessions.
type sessionKey struct{ routing, client, session string }

type binding struct {
	proxyID     string
	how         *controlplanev1.Stickiness // when it was last used
	since, used time.Time
	uses        int32        // requests that connected through the proxy; 0 = provisional
	failures    atomic.Int32 // towards moveAfter; a success resets it without the lock
}

func (b *binding) expired(now time.Time) bool {
	over := func(since time.Time, limit time.Duration) bool { return limit > 0 && now.Sub(since) >= limit }
	return over(b.since, b.how.GetTtl().AsDuration()) || over(b.used, b.how.GetIdle().AsDuration())
}

// SessionCounts returns the number of active sessions by proxy ID.
func (s *Server) SessionCounts() map[string]uint32 {
	counts, now := map[string]uint32{}, time.Now()
	s.sticky.mu.Lock()
	defer s.sticky.mu.Unlock()
	if s.sticky.entries == nil {
		return counts
	}
	for _, b := range slices.Backward(s.sticky.entries.Values()) { // most recently used first
		if now.Sub(b.used) > activeFor {
			break
		}
		if !b.expired(now) {
			counts[b.proxyID]++
		}
	}
	return counts
}

// find returns a binding that has not expired, or nil.
func (s *sticky) find(key sessionKey, how *controlplanev1.Stickiness) *binding {
	if s.entries == nil {
		return nil
	}
	b, ok := s.entries.Get(key)
	if !ok {
		return nil
	}
	now := time.Now()
	b.how = how
	if b.expired(now) {
		s.entries.Remove(key)
		return nil
	}
	b.used = now
	return b
}

// add replaces any binding that the key has.
func (s *sticky) add(key sessionKey, proxyID string, how *controlplanev1.Stickiness) *binding {
	if s.entries == nil {
		s.entries, _ = simplelru.NewLRU[sessionKey, *binding](maxSticky, nil) // fails only for a size below 1
	}
	now := time.Now()
	b := &binding{proxyID: proxyID, how: how, since: now, used: now}
	s.entries.Add(key, b)
	return b
}

// unbind removes the binding that withBinding has found.
func (c *client) unbind(routing *worker.Routing) { c.s.sticky.entries.Remove(c.sessionKey(routing)) }

func (c *client) sessionKey(routing *worker.Routing) sessionKey {
	session := c.session // which includes the labels
	if session == "" {
		session = c.labelSuffix()
	}
	return sessionKey{routing.Name, c.identity(), session}
}

// isSticky reports whether the request belongs to a session. One with an ID always does.
func (c *client) isSticky(routing *worker.Routing) bool {
	return c.session != "" || routing.Stickiness.GetMode() != controlplanev1.Stickiness_MODE_UNSPECIFIED
}

// loggedIn reports whether the site may have tied the request's credentials to the session's exit.
func (c *client) loggedIn(routing *worker.Routing) bool {
	return c.credentials != 0 && c.isSticky(routing)
}

// withBinding calls do under the lock with the request's binding, which may be nil. It
// does nothing if the request is not sticky.
func (c *client) withBinding(routing *worker.Routing, do func(b *binding, strict bool)) (isSticky bool) {
	if !c.isSticky(routing) {
		return false
	}
	mode := routing.Stickiness.GetMode()
	c.s.sticky.mu.Lock()
	defer c.s.sticky.mu.Unlock()
	do(c.s.sticky.find(c.sessionKey(routing), routing.Stickiness), mode == controlplanev1.Stickiness_MODE_STRICT)
	return true
}

// bound reports whether the request can use only its sticky proxy.
func (c *client) bound(routing *worker.Routing) (bound bool) {
	c.withBinding(routing, func(b *binding, strict bool) { bound = strict && b != nil })
	return bound
}

// choose picks the request's sticky proxy, or the next one in rotation.
func (c *client) choose(routing *worker.Routing) (lease Lease, why shortage) {
	c.restrict(routing)
	if !c.withBinding(routing, func(b *binding, strict bool) { lease, why = c.chooseSticky(routing, b, strict) }) {
		return c.rotate(routing)
	}
	return lease, why
}

func (c *client) chooseSticky(routing *worker.Routing, b *binding, strict bool) (lease Lease, why shortage) {
	if b != nil && !strict && c.count == 0 && b.failures.Load() >= moveAfter {
		if lease = c.rebind(routing, b); lease != nil {
			return lease, why
		}
		c.pace(routing) // forget the delays of the other proxies
	}
	if b != nil {
		ejected, banned := c.s.outliers.Excluded(routing, c.site, b.proxyID)
		banned = banned || c.isBanned(b.proxyID)
		failed := slices.Contains(c.tried, b.proxyID)
		gone := !failed && (ejected || banned && !strict)
		if !gone && !failed {
			lease, gone = c.pickProxy(routing, b.proxyID)
		}
		switch {
		case c.paced.delayed():
			return c.waitOrMove(routing, b, strict)
		case lease != nil, !gone && strict:
			return lease, allFull
		case !gone:
			return c.rotate(routing) // for this request only
		}
		c.unbind(routing)
		if strict && b.uses > 0 {
			return nil, stickyLost
		}
	}
	if lease, why = c.rotate(routing); lease != nil {
		c.s.sticky.add(c.sessionKey(routing), lease.ProxyID(), routing.Stickiness)
	}
	return lease, why
}

// waitOrMove keeps a session on its paused proxy if the request can wait for it, or has a login to lose.
func (c *client) waitOrMove(routing *worker.Routing, b *binding, strict bool) (Lease, shortage) {
	if strict || c.loggedIn(routing) || c.paced.mayWait(routing, c.paced.delay.For) {
		return nil, allPaused
	}
	return c.rebind(routing, b), allPaused
}

// rebind binds a session to another proxy. If none is free, it returns nil and the session stays.
func (c *client) rebind(routing *worker.Routing, b *binding) Lease {
	c.tried = append(c.tried, b.proxyID)
	lease, _ := c.rotate(routing)
	c.tried = c.tried[:len(c.tried)-1]
	if lease != nil {
		c.s.sticky.add(c.sessionKey(routing), lease.ProxyID(), routing.Stickiness)
	}
	return lease
}

// countFailure counts a failed request against its failover session if no other proxy was tried.
// Outlier detection cannot blame the proxy until another one has reached the target.
func (c *client) countFailure() {
	moves := false
	c.withBinding(c.routing, func(b *binding, strict bool) {
		if b == nil || strict {
			return
		}
		for _, f := range c.failures {
			if f.ProxyID != b.proxyID || f.Cause == outlier.Unrelated {
				return
			}
		}
		moves = b.failures.Add(1) == moveAfter
	})
	if moves {
		c.s.Log.Warn("sticky proxy keeps failing; the session will try another", "proxy", c.failures[0].ProxyID, "routing", c.routing.Name)
	}
}

// confirmBinding records that the request is connected through w. It returns false if a
// concurrent failure has moved a strict session to another proxy.
func (c *client) confirmBinding(w *way) bool {
	ok := true
	c.withBinding(c.routing, func(b *binding, strict bool) {
		if b == nil {
			b = c.s.sticky.add(c.sessionKey(c.routing), w.at.proxyID, c.routing.Stickiness)
		}
		if b.proxyID != w.at.proxyID {
			ok = !strict
		} else if w.binding != b {
			b.uses++
			w.binding = b
		}
	})
	return ok
}

// undoBinding follows a failed attempt. It removes a binding that no other request has
// used, and a failover binding whose proxy is certainly at fault.
func (c *client) undoBinding(w *way, proxyFault bool) {
	c.withBinding(c.routing, func(b *binding, strict bool) {
		if b == nil || b.proxyID != w.at.proxyID {
			return
		}
		if w.binding == b {
			b.uses--
			w.binding = nil
		}
		if b.uses == 0 || proxyFault && !strict {
			c.unbind(c.routing)
		}
	})
}

// moveBinding moves a failover session to the proxy that succeeded where its own failed.
func (c *client) moveBinding(w *way) {
	c.withBinding(c.routing, func(b *binding, strict bool) {
		if b != nil && !strict && slices.Contains(c.tried, b.proxyID) {
			b.proxyID, b.since = w.at.proxyID, b.used
			b.failures.Store(0)
		}
	})
}
