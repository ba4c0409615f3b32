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

// restrict looks up what keeps the request from some proxies, before a pick.
func (c *client) restrict(routing *worker.Routing) {
	c.banned, c.siteBans = c.s.bans.of(c.clientKey(routing)), c.s.outliers.SiteBans(routing, c.site)
	c.pace(routing)
}

// rotate picks a proxy by the routing's plan, or an ejected one that is due for a trial. It
// offers the plan the preferred proxies, then those that are not excluded, then all.
func (c *client) rotate(routing *worker.Routing) (Lease, shortage) {
	first, retryable := c.count == 0, c.replayable || c.q.Connect
	if first && c.trial.ProxyID() == "" {
		if lease := c.pickTrial(routing, retryable); lease != nil {
			return lease, 0
		}
	}
	c.s.outliers.Advise(&c.advice, routing, c.site, c.kind(), c.nextAttempt(), retryable)
	if c.ipv6Only || c.q.Target.Addr.Is6() {
		c.unable = routing.IPv4Only
	}
	lease := c.steer(routing)
	if lease != nil {
		return lease, 0
	}
	full, excludes := false, len(c.advice.Avoid)+len(c.banned)+len(c.siteBans)+len(c.unable) > 0
	if c.accept == nil && (excludes || c.advice.Selective()) {
		c.accept = c.accepts
	}
	if c.picky = c.advice.Selective(); c.picky {
		lease, _ = c.pick(routing, c.tried, c.accept)
	}
	if c.picky = false; lease == nil && excludes {
		lease, full = c.pick(routing, c.tried, c.accept)
	}
	// An excluded proxy is better than none, but not better than one that is only busy or paused.
	lastResort := first && !full && !c.paced.delayed()
	if lease == nil && (!excludes || lastResort) {
		lease, full = c.pick(routing, c.tried, nil)
	}
	switch {
	case lease != nil:
		return lease, 0
	case full && !c.paced.awaited():
		return nil, allFull
	case c.paced.delayed():
		return nil, allPaused
	case first && routing.AllDenied:
		return nil, allDenied
	}
	return nil, noneHealthy
}

// pickTrial returns an excluded proxy that is due for a trial, or nil.
func (c *client) pickTrial(routing *worker.Routing, retryable bool) Lease {
	if c.s.outliers.Ejected() == 0 {
		return nil
	}
	var selected []string // by the request's labels
	unusable := func(proxyID string) bool {
		if selected == nil && routing != routing.Whole() {
			selected = c.s.Routes.Proxies(routing)
		}
		outside := routing != routing.Whole() && !slices.Contains(selected, proxyID)
		paused := c.paced != nil && c.s.pauses.Delay(&c.paced.Request, proxyID).For > 0
		return outside || paused || c.hasReported(proxyID)
	}
	c.trial = c.s.outliers.Trial(routing, c.site, c.kind(), retryable, unusable)
	if c.trial.ProxyID() == "" {
		c.trial = c.s.outliers.SiteTrial(routing, c.site, c.kind(), retryable, unusable)
	}
	if c.trial.ProxyID() == "" {
		return nil
	}
	lease, _ := c.pickProxy(routing, c.trial.ProxyID())
	if lease != nil {
		c.s.outliers.Advise(&c.advice, routing, c.site, c.kind(), outlier.Retry, retryable)
	}
	return lease
}

// steer picks a proxy if recent failures at the site speak against the plan's choice.
func (c *client) steer(routing *worker.Routing) (lease Lease) {
	first, banned := c.count == 0, c.afterBan()
	if banned {
		lease = c.pickWitness(routing)
	} else if c.resumes {
		lease = c.pickResumed(routing)
	}
	switch {
	case lease != nil:
	case !first:
		lease = c.takeDetour(routing)
	case !c.retryable():
		lease = c.avoidStuck(routing)
	}
	onlyChance := first && c.replayable && c.s.retries.Stuck(c.page)
	if lease == nil && (banned || onlyChance) {
		lease = c.avoidRefusers(routing)
	}
	return lease
}

// takeDetour picks a retry's proxy if earlier requests have failed through several. The last
// attempt uses one that is known to work, and the others those that have not failed.
func (c *client) takeDetour(routing *worker.Routing) (lease Lease) {
	detour, witness := c.s.outliers.Detour(routing, c.kind(), c.q.Target, c.page.URL)
	if detour == nil {
		return nil
	}
	known := witness != "" && !slices.Contains(c.tried, witness)
	known = known && c.accepts(witness) && c.s.outliers.Credible(&c.advice, witness, c.kind())
	last := c.count >= c.s.Limits.Retries || c.afterBan()
	if known && last {
		lease, _ = c.pickProxy(routing, witness)
	}
	c.detour, c.picky = detour, c.advice.Selective()
	if lease == nil && c.picky {
		lease, _ = c.pick(routing, c.tried, c.accepts)
	}
	c.picky = false
	if lease == nil && !(known && c.advice.Selective()) {
		lease, _ = c.pick(routing, c.tried, c.accepts)
	}
	c.detour = nil
	if lease == nil && !known && !c.paced.awaited() {
		c.s.outliers.Reopen(detour)
	}
	return lease
}

// avoidStuck picks the proxy for a request without retries, if some keep failing its page.
func (c *client) avoidStuck(routing *worker.Routing) Lease {
	to := c.q.Target
	if len(c.addresses) > 0 {
		to = target.Target{Addr: c.addresses[0].Addr(), Port: c.addresses[0].Port()}
	}
	stuck := c.s.outliers.Stuck(routing, c.kind(), to, c.page.URL, c.page.Request)
	if len(stuck) == 0 {
		return nil
	}
	return c.pickExcept(routing, stuck)
}

// pickExcept picks a proxy that is neither excluded, tried nor listed, and a preferred one if it can.
func (c *client) pickExcept(routing *worker.Routing, proxyIDs []string) (lease Lease) {
	skip := slices.Concat(proxyIDs, c.tried)
	c.picky = c.advice.Selective()
	if c.picky {
		lease, _ = c.pick(routing, skip, c.accepts)
	}
	c.picky = false
	if lease == nil {
		lease, _ = c.pick(routing, skip, c.accepts)
	}
	return lease
}

// nextAttempt classifies the next pick. The last attempt always prefers a proven proxy.
func (c *client) nextAttempt() outlier.Attempt {
	switch {
	case c.count == 0:
		return outlier.First
	case c.count < c.s.Limits.Retries && c.wasPaused(c.proxyID):
		return outlier.AfterPause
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
	case c.detour != nil && c.s.outliers.Bypasses(c.detour, proxyID):
		return false
	}
	return c.ready(proxyID)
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
