package forward

import (
	"context"
	"errors"
	"fmt"

	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/wait"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"github.com/dodona-project/dodona/sdk/worker"
)

// acquire picks or waits for the first proxy. It returns neither a lease nor a refusal if
// the request may go direct.
func (c *client) acquire() (lease Lease, no *refusal) {
	queued := c.routing.OnUnavailable == controlplanev1.OnUnavailable_ON_UNAVAILABLE_WAIT
	why := allFull
	if !queued || c.s.queue(c.routing.Name).Len() == 0 {
		lease, why = c.choose(c.routing)
	}
	mayGoDirect := c.routing.OnUnavailable == controlplanev1.OnUnavailable_ON_UNAVAILABLE_DIRECT
	for lease == nil && no == nil {
		switch {
		case why == allPaused:
			mayGoDirect = false // that would evade the site's limit
			lease, why, no = c.awaitPause()
		case why != stickyLost && mayGoDirect:
			return nil, nil
		case why.final() || !queued:
			no = why.refusal()
		default:
			lease, why, no = c.wait()
		}
	}
	return lease, no
}

// wait queues the request until a proxy is free, or it turns out that it needs something else.
func (c *client) wait() (lease Lease, why shortage, no *refusal) {
	routing := c.routing
	ctx, cancel := context.WithTimeout(c.ctx, routing.WaitTimeout)
	defer cancel()
	stop := c.watch(0, hungUp, cancel)
	c.s.Stats.Waiting.Add(1)
	c.restrict(routing)
	why = allFull
	err := c.s.queue(routing.Name).Wait(ctx, c.lane(routing, c.restricted(routing)), func() wait.Result {
		lease, why = c.chooseAgain()
		switch {
		case lease != nil, why.final(), why == allPaused:
			return wait.Served
		case c.restricted(routing), c.bound(routing):
			return wait.Passed
		}
		return wait.Nothing
	})
	c.s.Stats.Waiting.Add(-1)
	stop()
	switch {
	case errors.Is(ctx.Err(), context.Canceled):
		c.release(lease)
		return nil, why, &refusal{silent: true, close: true}
	case errors.Is(err, wait.ErrFull):
		return nil, why, unavailable("no proxy is free, and " + err.Error())
	case err != nil:
		if why != allFull || len(c.s.Routes.Proxies(routing)) == 0 { // it may never have had its turn
			why = noneHealthy
		}
		no = why.refusal()
		no.why = "timed out waiting for a proxy: " + no.why
		return nil, why, no
	}
	lease, no = c.recheck(lease)
	return lease, why, no
}

// restricted reports whether other requests can use proxies that this one cannot.
func (c *client) restricted(routing *worker.Routing) bool {
	return len(c.siteBans)+len(c.banned) > 0 || c.paced != nil || routing != routing.Whole()
}

// lane names the requests that wait for the same proxies, and so are served in order.
func (c *client) lane(routing *worker.Routing, restricted bool) string {
	lane := c.identity()
	if restricted {
		lane += fmt.Sprint(" ", routing.Name, " ", c.site, " ", c.credentials, c.labelSuffix())
	}
	if routing.Stickiness.GetMode() == controlplanev1.Stickiness_MODE_STRICT || c.paced != nil {
		lane += ":" + c.session // each waits for its own proxy
	}
	return lane
}

// chooseAgain is choose with the current snapshot, for a request that has waited.
func (c *client) chooseAgain() (Lease, shortage) {
	now, ready := c.s.Routes.Route(&c.query)
	if !ready || now == nil || now.Name != c.routing.Name {
		return nil, routingChanged
	}
	return c.choose(now)
}

// recheck applies the current routing and policy after a wait. lease may be nil.
func (c *client) recheck(lease Lease) (Lease, *refusal) {
	routing, addresses, no := c.rule(&c.query)
	if no == nil && routing.Name != c.routing.Name {
		no = routingChanged.refusal()
	}
	if no != nil {
		c.release(lease)
		return nil, no
	}
	c.routing, c.addresses = routing, addresses
	return lease, nil
}

// release gives up a lease that was not used, if there is one.
func (c *client) release(lease Lease) {
	if lease != nil {
		lease.Release()
		c.s.wake()
	}
}
