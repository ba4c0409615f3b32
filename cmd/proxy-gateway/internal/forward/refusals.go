package forward

import (
	"bytes"
	"context"
	"hash/maphash"
	"math/rand/v2"
	"net/http"
	"slices"
	"time"

	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/outlier"
	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/pace"
	"github.com/dodona-project/dodona/sdk/worker"
)

// maxPauseWaits is how often a request that got 429 is sent again after the pause.
const maxPauseWaits = 2

var pageSeed = maphash.MakeSeed()

// refusals is the state of a request that its site may refuse: with 403, 429 or one of the
// routing's ban statuses.
type refusals struct {
	page        pace.Page
	credentials uint64 // a hash; 0 = none

	permit  pace.Permit
	retried bool // after a refusal, and the result has not been recorded
	waits   int8 // for a pause
	resumes bool // the current pick follows the wait for the latest proxy's pause
}

// identify hashes the request, while its head is in the buffer.
func (c *client) identify() {
	c.site = c.q.Target.Host()
	c.page.Site = maphash.String(pageSeed, c.site)
	if c.q.Connect {
		return
	}
	var others uint64
	c.credentials = queryCredentials(c.q.Path)
	for name, value := range c.q.Fields {
		if isCredentialHeader(name) {
			c.credentials += hashCredential(value)
		} else if bytes.EqualFold(name, []byte("User-Agent")) {
			others = maphash.Bytes(pageSeed, value)
		}
	}
	switch {
	case c.q.Length == 0:
	case c.bodyBuffered():
		others += maphash.Bytes(pageSeed, c.r.Buffered()[:c.q.Length])
	default:
		others = rand.Uint64() // no other request is known to be the same
	}
	c.page.URL = maphash.String(pageSeed, c.q.Method) + maphash.Bytes(pageSeed, c.q.Path)
	c.page.Request = c.page.URL + c.credentials + others + 1
}

func (c *client) isBanStatus(status int) bool {
	return c.routing != nil && slices.Contains(c.routing.BanStatuses, uint32(status))
}

// isRefusal reports whether a status is a site's refusal.
func (c *client) isRefusal(status int) bool {
	return status == http.StatusForbidden || status == http.StatusTooManyRequests || c.isBanStatus(status)
}

// noteRefusal completes the failure that fail has just recorded. After a 429, it pauses the pair
// and returns for how long.
func (c *client) noteRefusal(w *way) (pause time.Duration) {
	f := &c.failures[len(c.failures)-1]
	f.ByURL = c.isBanStatus(c.p.Status) && !c.retryable()
	slowDown := c.p.Status == http.StatusTooManyRequests
	c.s.retries.Refused(c.page, f.ProxyID, slowDown)
	if !slowDown {
		return 0
	}
	if !c.isBanStatus(c.p.Status) {
		f.Cause = outlier.Unrelated
	}
	if !w.lease.Reusable() { // a rotating endpoint's next connection has another exit
		return 0
	}
	pause = c.s.pauses.Pause(pace.Pause{
		Site: c.site, ProxyID: f.ProxyID, Who: c.credentials, Latency: f.Latency,
		For: pace.RetryAfter(string(c.p.Get("Retry-After")), string(c.p.Get("Date")), time.Now()),
	})
	if c.credentials == 0 {
		f.EjectedFor = pause
	}
	return pause
}

// retryRefused opens a connection for another attempt after a refusal, or returns nil. If it has
// closed w to wait for the end of a pause, it also returns the client's response.
func (c *client) retryRefused(w *way, pause time.Duration) (next *way, no *refusal) {
	// A write, or a login from another address, is sent only if the routing lists the status as a ban.
	isWrite := c.q.Method == http.MethodPut || c.q.Method == http.MethodDelete
	risky := isWrite || c.loggedIn(c.routing)
	if risky && !c.isBanStatus(c.p.Status) || c.s.Limits.Retries < 0 {
		return nil, nil
	}
	mayRetry := c.mayRetryRefused(pause > 0)
	c.retried = c.retried || mayRetry
	switch {
	case mayRetry && pause == 0:
		return c.connect(c.retry()), nil
	case mayRetry: // it waits below, after w has released its proxy
		if next = c.connect(c.pickRetry(true)); next != nil {
			return next, nil
		}
		if c.paced.delayed() {
			pause = min(pause, c.paced.delay.For)
		}
	}
	if pause == 0 || c.waits == maxPauseWaits || c.s.retries.Futile(c.page) {
		return nil, nil
	}
	c.pace(c.routing)
	if c.paced == nil || !c.paced.mayWait(c.routing, pause) {
		return nil, nil
	}
	if c.permit == pace.Once { // other requests for the page are waiting for the result
		c.finishRetries(false)
	}
	_ = w.conn.Close()
	c.done(w)
	c.waits++
	c.retried = true
	c.tried = slices.DeleteFunc(c.tried, c.wasPaused)
	c.paced.delay = pace.Delay{For: pause, Paused: true}
	c.resumes = true
	lease, why, no := c.awaitPause()
	c.resumes = false
	switch {
	case no != nil:
		return nil, no
	case lease == nil:
		return nil, why.refusal()
	}
	c.s.Stats.Retried.Add(1)
	if next = c.connect(lease); next == nil {
		return nil, c.last
	}
	return next, nil
}

func (c *client) wasPaused(proxyID string) bool {
	return slices.ContainsFunc(c.failures, func(f outlier.Failure) bool {
		return f.ProxyID == proxyID && f.Status == http.StatusTooManyRequests
	})
}

// mayRetryRefused reports whether another proxy may be tried now. A pause for all requests costs
// each proxy only one refusal, so it needs no claim.
func (c *client) mayRetryRefused(paused bool) bool {
	switch {
	case c.count > c.s.Limits.Retries:
		return false
	case paused && c.credentials == 0:
		return !c.s.retries.Spent(c.page)
	case c.permit != pace.Never:
		return c.permit == pace.Freely
	}
	ctx, cancel := context.WithTimeout(c.ctx, c.s.Limits.Response)
	defer cancel()
	c.permit = c.s.retries.Claim(ctx, c.page)
	return c.permit != pace.Never
}

// finishRetries records whether the retries after a refusal got another response.
func (c *client) finishRetries(works bool) {
	if c.retried {
		c.retried = false
		c.s.retries.Finish(c.page, works)
	}
}

// afterBan reports whether the latest attempt was refused in a way that may be a ban.
func (c *client) afterBan() bool {
	if len(c.failures) == 0 {
		return false
	}
	last := &c.failures[len(c.failures)-1]
	return last.Cause == outlier.Ban && last.Status != http.StatusTooManyRequests
}

// pickWitness picks the proxy that has last worked at the site, for what may be the only retry.
func (c *client) pickWitness(routing *worker.Routing) (lease Lease) {
	witness := c.s.retries.Witness(c.page)
	if witness != "" && !slices.Contains(c.tried, witness) && c.accepts(witness) {
		lease, _ = c.pickProxy(routing, witness)
	}
	return lease
}

// pickResumed picks the proxy whose pause the request has waited for. The site has said that it
// accepts that one now, while others may have reached its limit without the gateway knowing.
func (c *client) pickResumed(routing *worker.Routing) (lease Lease) {
	if id := c.failures[len(c.failures)-1].ProxyID; c.accepts(id) {
		lease, _ = c.pickProxy(routing, id)
	}
	return lease
}

// avoidRefusers picks a proxy that the site has not just refused, whatever the strategy prefers.
// If it has refused all, the earliest get another chance.
func (c *client) avoidRefusers(routing *worker.Routing) (lease Lease) {
	refusers := c.s.retries.Refusers(c.page)
	for lease == nil && len(refusers) > 0 {
		lease = c.pickExcept(routing, refusers)
		refusers = refusers[(len(refusers)+1)/2:]
	}
	return lease
}
