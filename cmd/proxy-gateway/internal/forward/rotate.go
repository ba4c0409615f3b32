package forward

import (
	"cmp"
	"slices"
	"time"

	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/outlier"
	"github.com/dodona-project/dodona/sdk/worker"
	"github.com/dodona-project/dodona/sdk/worker/target"
	"github.com/dodona-project/dodona/sdk/worker/upstream"
)

// rotate picks a proxy by the routing's plan, or an ejected one that is due for a trial. It
// offers the plan the preferred proxies, then those that are not excluded, then all.
func (c *client) rotate(routing *worker.Routing) (Lease, shortage) {
	first, retryable := c.count == 0, c.replayable || c.q.Connect
	if first && c.trial.ProxyID() == "" {
		c.trial = c.s.outliers.Trial(routing, c.kind(), retryable, c.isBanned)
		if c.trial.ProxyID() == "" {
			c.trial = c.s.outliers.SiteTrial(routing, c.q.Target, c.kind(), retryable, c.hasReported)
		}
		if c.trial.ProxyID() != "" {
			if lease, _ := c.s.Routes.PickProxy(routing, c.trial.ProxyID()); lease != nil {
				c.s.outliers.Advise(&c.advice, routing, c.kind(), outlier.Retry, retryable)
				return lease, 0
			}
		}
	}
	c.s.outliers.Advise(&c.advice, routing, c.kind(), c.nextAttempt(), retryable)
	if c.ipv6Only || c.q.Target.Addr.Is6() {
		c.unable = routing.IPv4Only
	}
	var lease Lease
	if !first {
		lease = c.takeDetour(routing)
	} else if !retryable || c.s.Limits.Retries < 0 {
		lease = c.avoidStuck(routing)
	}
	if lease != nil {
		return lease, 0
	}
	full, excludes := false, len(c.advice.Avoid)+len(c.banned)+len(c.siteBans)+len(c.unable) > 0
	if c.accept == nil && (excludes || c.advice.Selective()) {
		c.accept = c.accepts
	}
	if c.picky = c.advice.Selective(); c.picky {
		lease, _ = c.s.Routes.Pick(routing, &c.query, c.tried, c.accept)
	}
	if c.picky = false; lease == nil && excludes {
		lease, full = c.s.Routes.Pick(routing, &c.query, c.tried, c.accept)
	}
	if lease == nil && !full && (first || !excludes) { // an excluded proxy is better than none
		lease, full = c.s.Routes.Pick(routing, &c.query, c.tried, nil)
	}
	switch {
	case full:
		return nil, allFull
	case lease == nil && first && routing.AllDenied:
		return nil, allDenied
	}
	return lease, noneHealthy
}

// takeDetour picks a retry's proxy if earlier requests have failed through several. The last
// attempt uses one that is known to work, and the others those that have not failed.
func (c *client) takeDetour(routing *worker.Routing) (lease Lease) {
	detour, witness := c.s.outliers.Detour(routing, c.kind(), c.q.Target, c.page)
	if detour == nil {
		return nil
	}
	known := witness != "" && !slices.Contains(c.tried, witness)
	known = known && c.accepts(witness) && c.s.outliers.Credible(&c.advice, witness, c.kind())
	if known && c.count >= c.s.Limits.Retries {
		lease, _ = c.s.Routes.PickProxy(routing, witness)
	}
	c.detour, c.picky = detour, c.advice.Selective()
	if lease == nil && c.picky {
		lease, _ = c.s.Routes.Pick(routing, &c.query, c.tried, c.accepts)
	}
	c.picky = false
	if lease == nil && !(known && c.advice.Selective()) {
		lease, _ = c.s.Routes.Pick(routing, &c.query, c.tried, c.accepts)
	}
	c.detour = nil
	if lease == nil && !known {
		c.s.outliers.Reopen(detour)
	}
	return lease
}

// avoidStuck picks the proxy for a request without retries, if some keep failing its page.
func (c *client) avoidStuck(routing *worker.Routing) (lease Lease) {
	to := c.q.Target
	if len(c.addresses) > 0 {
		to = target.Target{Addr: c.addresses[0].Addr(), Port: c.addresses[0].Port()}
	}
	stuck := c.s.outliers.Stuck(routing, c.kind(), to, c.page)
	if len(stuck) == 0 {
		return nil
	}
	stuck = append(stuck, c.tried...)
	c.picky = c.advice.Selective()
	if c.picky {
		lease, _ = c.s.Routes.Pick(routing, &c.query, stuck, c.accepts)
	}
	c.picky = false
	if lease == nil {
		lease, _ = c.s.Routes.Pick(routing, &c.query, stuck, c.accepts)
	}
	return lease
}

// nextAttempt classifies the next pick. The last attempt always prefers a proven proxy.
func (c *client) nextAttempt() outlier.Attempt {
	switch {
	case c.count == 0:
		return outlier.First
	case c.count == 1 && c.s.Limits.Retries > 1 && len(c.failures) == 1 && c.failures[0].Cause == outlier.Ban:
		return outlier.AfterBan
	}
	return outlier.Retry
}

func (c *client) accepts(proxyID string) bool {
	_, unable := slices.BinarySearch(c.unable, proxyID)
	switch {
	case unable, c.advice.Avoid[proxyID], c.isBanned(proxyID):
		return false
	case c.picky && !c.s.outliers.Prefers(&c.advice, proxyID):
		return false
	}
	return c.detour == nil || !c.s.outliers.Bypasses(c.detour, proxyID)
}

// patience is the least time that a proxy gets before another one takes over: 2 s by default.
func (s *Server) patience() time.Duration {
	return cmp.Or(s.Dialer.HandshakeTimeout, upstream.DefaultHandshakeTimeout) / 5
}

// patience is longer if the routing's proxies or targets are slow.
func (c *client) patience() time.Duration {
	limit := c.s.patience()
	if c.proxyID == c.trial.ProxyID() {
		limit *= time.Duration(max(c.trial.Stretch, 1))
	}
	return max(limit, 3*c.advice.Latency())
}
