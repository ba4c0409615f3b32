package forward

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"net/http"
	"time"

	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/pace"
	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/wait"
	"github.com/dodona-project/dodona/internal/process/backoff"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"github.com/dodona-project/dodona/sdk/worker"
)

// briefWait is how long a request waits for a paused proxy if its routing does not wait. It covers
// the spacing of the first requests after a pause.
const briefWait = 500 * time.Millisecond

// longestHold limits how long the gateway delays its own 429. See holdBack. It is below 5 s, a
// common timeout of HTTP clients, so that they still get the response.
const longestHold = 4 * time.Second

// pacing is the state of a request whose site has paused proxies, or whose routing has a rate.
// Every pick of such a request goes through pick or pickProxy.
type pacing struct {
	pace.Request
	delay    pace.Delay // the shortest that the current pick has met
	deadline time.Time  // for all waits of the request; zero until the first
	awaits   bool       // the current pick waits for that delay, rather than take a worse proxy
}

// pace finds out whether limits apply to the next pick.
func (c *client) pace(routing *worker.Routing) {
	q := pace.Request{
		Site: c.site, Routing: routing.Name, Credentials: c.credentials,
		Rate: pace.Rate{Requests: routing.SiteRequests, Period: routing.SitePeriod},
	}
	if c.paced == nil && !c.s.pauses.Limits(&q) {
		return
	}
	if c.paced == nil {
		c.paced = &pacing{}
	}
	q.Client = c.clientHash()
	c.paced.Request, c.paced.delay, c.paced.awaits = q, pace.Delay{}, false
}

func (c *client) clientHash() uint64 { return maphash.String(pageSeed, c.identity()) | 1 }

// allows notes a delay, and reports whether there is none.
func (p *pacing) allows(delay pace.Delay) bool {
	shorter := p.delay.For == 0 || delay.For < p.delay.For
	if delay.For > 0 && shorter {
		p.delay = delay
	}
	return delay.For == 0
}

// delayed reports whether the current pick has met a proxy that is usable later.
func (p *pacing) delayed() bool { return p != nil && p.delay.For > 0 }

func (p *pacing) awaited() bool { return p != nil && p.awaits }

// mayWait reports whether the request can still wait so long.
func (p *pacing) mayWait(routing *worker.Routing, delay time.Duration) bool {
	if p.deadline.IsZero() {
		limit := briefWait
		if routing.OnUnavailable == controlplanev1.OnUnavailable_ON_UNAVAILABLE_WAIT {
			limit = max(routing.WaitTimeout, briefWait)
		}
		p.deadline = time.Now().Add(limit)
	}
	return delay < time.Until(p.deadline)
}

// refusal tells the client when to come back.
func (p *pacing) refusal() *refusal {
	no := &refusal{status: http.StatusTooManyRequests, token: "connection_limit_reached", after: p.delay.For, bySite: p.delay.Paused}
	no.why = fmt.Sprintf("%s has asked every proxy that this request can use to slow down", p.Site)
	if !p.delay.Paused {
		no.why = fmt.Sprintf("every proxy that this request can use has reached the routing's perSite limit of %d in %v for %s", p.Rate.Requests, p.Rate.Period, p.Site)
	}
	return no
}

// ready reports whether no pause or rate keeps the request from a proxy.
func (c *client) ready(proxyID string) bool {
	return c.paced == nil || c.paced.allows(c.s.pauses.Delay(&c.paced.Request, proxyID))
}

// take counts the request against the lease's limits, or releases it if another request was faster.
func (c *client) take(lease Lease) bool {
	if c.paced == nil || c.paced.allows(c.s.pauses.Take(&c.paced.Request, lease.ProxyID())) {
		return true
	}
	lease.Release()
	go c.s.wake() // the caller may hold a queue's lock
	return false
}

// pick is Routes.Pick within the pauses and rates. accept must be nil, or include ready.
func (c *client) pick(routing *worker.Routing, skip []string, accept func(string) bool) (Lease, bool) {
	if accept == nil && c.paced != nil {
		accept = c.ready
	}
	for !c.paced.awaited() {
		lease, full := c.s.Routes.Pick(routing, &c.query, skip, accept)
		if lease == nil && c.patient && c.paced.delayed() {
			c.paced.awaits = c.paced.mayWait(routing, c.paced.delay.For)
		}
		if lease == nil || c.take(lease) {
			return lease, full
		}
	}
	return nil, false
}

// pickProxy is Routes.PickProxy within the pauses and rates.
func (c *client) pickProxy(routing *worker.Routing, proxyID string) (lease Lease, gone bool) {
	lease, gone = c.s.Routes.PickProxy(routing, proxyID)
	if lease != nil && !c.take(lease) {
		return nil, false
	}
	return lease, gone
}

// awaitPause waits for the delay of the latest pick and picks again, until the result is not
// allPaused or the routing's time is up. These requests have their own queue, so that they take no
// place from those for other sites.
func (c *client) awaitPause() (lease Lease, why shortage, no *refusal) {
	p := c.paced
	if !p.mayWait(c.routing, p.delay.For) {
		return nil, allPaused, c.holdBack()
	}
	ctx, cancel := context.WithDeadline(c.ctx, p.deadline)
	defer cancel()
	stop := func() {}
	if !c.handed.Load() { // otherwise the tunnel reads from the client
		stop = c.watch(0, hungUp, cancel)
	}
	resume := time.Now().Add(p.delay.For)
	timer := time.NewTimer(p.delay.For)
	why = allPaused
	c.s.Stats.Waiting.Add(1)
	err := c.s.paused.WaitOrWake(ctx, c.lane(c.routing, true), timer.C, func() wait.Result {
		if time.Now().Before(resume) {
			timer.Reset(time.Until(resume))
			return wait.Passed
		}
		lease, why = c.chooseAgain()
		if lease != nil || why != allPaused || !p.mayWait(c.routing, p.delay.For) {
			return wait.Served
		}
		resume = time.Now().Add(p.delay.For)
		timer.Reset(p.delay.For)
		return wait.Passed
	})
	c.s.Stats.Waiting.Add(-1)
	stop()
	if errors.Is(ctx.Err(), context.Canceled) {
		c.release(lease)
		return nil, why, &refusal{silent: true, close: true}
	}
	if err != nil {
		p.delay.For = time.Until(resume)
	}
	if lease == nil && why == allPaused {
		return nil, why, p.refusal()
	}
	lease, no = c.recheck(lease)
	return lease, why, no
}

// holdBack answers a request that cannot wait long enough. If the routing waits, it delays that
// answer: a crawler that ignores Retry-After would otherwise lose all of its remaining pages within
// one pause. The request takes no place in the queue, which is for those that can be served.
func (c *client) holdBack() *refusal {
	p := c.paced
	if c.routing.OnUnavailable != controlplanev1.OnUnavailable_ON_UNAVAILABLE_WAIT {
		return p.refusal()
	}
	ctx, cancel := context.WithCancel(c.ctx)
	defer cancel()
	stop := c.watch(0, hungUp, cancel)
	resume := time.Now().Add(p.delay.For)
	c.s.Stats.Waiting.Add(1)
	err := backoff.Sleep(ctx, min(time.Until(p.deadline), c.routing.WaitTimeout, longestHold))
	c.s.Stats.Waiting.Add(-1)
	stop()
	if err != nil {
		return &refusal{silent: true, close: true}
	}
	p.delay.For = time.Until(resume)
	return p.refusal()
}
