package forward

import (
	"bytes"
	"errors"
	"net/http"
	"net/netip"
	"slices"
	"time"

	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/outlier"
	"github.com/dodona-project/dodona/internal/process/backoff"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"github.com/dodona-project/dodona/sdk/worker"
	"github.com/dodona-project/dodona/sdk/worker/target"
	"github.com/dodona-project/dodona/sdk/worker/upstream"
)

// attempts is the state of one request across the proxies that it tries.
type attempts struct {
	query     worker.Request
	routing   *worker.Routing
	addresses []netip.AddrPort // with pinned resolution
	site      string           // the target's host name
	paced     *pacing          // nil = no pause or rate applies
	refusals

	count    int
	tried    []string // proxies that failed
	failures []outlier.Failure
	trial    outlier.Trial
	advice   outlier.Advice
	banned   map[clientBan]time.Time // by this client, until when; read-only
	siteBans []string                // sorted IDs of proxies that are suspended for the site; read-only
	unable   []string                // sorted IDs of proxies that cannot reach the target
	detour   *outlier.Detour         // of the current pick
	next     Lease                   // reserved for the next attempt
	last     *refusal                // the response if no further attempt succeeds

	failedAttempt int // the count at the latest failure

	replayable bool // safe to send again after it may have been delivered
	ipv6Only   bool // the target has no IPv4 address
	patient    bool // the current pick is for a retry that can wait for a pause or rate
	picky      bool // the current pick accepts only preferred proxies
	abandoned  bool // the client gave up, and the current attempt has been reported
	unlisted   bool // the proxy that failed last is about to be replaced
}

const capacityAdvice = "to allow more connections to each, raise --capacity of dona pool serve, or capacityPerProxy of the upstream"

// shortage is why a pick returned no proxy.
type shortage int

const (
	noneHealthy shortage = iota
	allFull
	allPaused
	stickyLost
	allDenied
	routingChanged
)

// final reports whether waiting for a proxy is pointless.
func (s shortage) final() bool { return s >= stickyLost }

func (s shortage) refusal() *refusal {
	switch s {
	case allFull:
		no := unavailable("all eligible proxies are at capacity; " + capacityAdvice)
		no.full = true
		return no
	case stickyLost:
		return &refusal{status: http.StatusBadGateway, token: "destination_unavailable", why: "this client's sticky proxy is unavailable; the next request will use another proxy"}
	case routingChanged:
		return unavailable("the routing changed while this request waited for a proxy")
	case allDenied:
		return &refusal{status: http.StatusServiceUnavailable, token: "destination_unavailable", why: "every proxy is excluded from the routing because it has not passed the routing's URL check"}
	}
	return &refusal{status: http.StatusServiceUnavailable, token: "destination_unavailable", why: "this gateway has no healthy proxy for the routing"}
}

func (c *client) kind() outlier.Kind {
	if c.q.Connect || c.q.WebSocket {
		return outlier.Tunnel
	}
	return outlier.Plain
}

// retryable reports whether a failed attempt can be repeated through another proxy.
func (c *client) retryable() bool { return (c.replayable || c.q.Connect) && c.s.Limits.Retries > 0 }

// retry picks the proxy for another attempt. It returns nil if none is allowed or free. If a pause
// or rate delays the proxies that it prefers, it waits: those that are free are often free because
// they fail at this site.
func (c *client) retry() Lease {
	c.patient = true
	lease := c.pickRetry(true)
	if lease != nil || !c.paced.awaited() {
		c.patient = false
		return lease
	}
	lease, _, no := c.awaitPause()
	c.patient = false
	switch {
	case lease != nil:
		c.s.Stats.Retried.Add(1)
	case no == nil, no.status == http.StatusTooManyRequests:
		lease = c.pickRetry(true)
	default:
		c.last = no
	}
	return lease
}

// pickRetry is retry without the wait. It considers the proxies that the request has tried only if
// mayRepeat is set, and there is no other.
func (c *client) pickRetry(mayRepeat bool) Lease {
	if c.paced != nil {
		c.paced.awaits = false
	}
	if lease := c.next; lease != nil {
		c.next = nil
		return lease
	}
	if c.count > c.s.Limits.Retries || c.ctx.Err() != nil {
		return nil
	}
	lease, why := c.choose(c.routing)
	if lease == nil && why == noneHealthy && mayRepeat {
		lease = c.repeatTried()
	}
	if lease != nil {
		c.s.Stats.Retried.Add(1)
	} else if why == stickyLost {
		c.last = why.refusal()
	}
	return lease
}

// awaitReplacement allows one more attempt after an unlisted proxy has failed, if the routing waits
// for proxies. Vendors may shut down a list when they replace it. The request polls, because in the
// queue it would block requests that can still use the old proxies.
func (c *client) awaitReplacement() Lease {
	if !c.unlisted || c.s.Limits.Retries == 0 || c.routing.OnUnavailable != controlplanev1.OnUnavailable_ON_UNAVAILABLE_WAIT ||
		c.routing.Stickiness.GetMode() == controlplanev1.Stickiness_MODE_STRICT {
		return nil
	}
	c.unlisted = false
	for began := time.Now(); time.Since(began) < c.routing.WaitTimeout && backoff.Sleep(c.ctx, 50*time.Millisecond) == nil; {
		routing, ready := c.s.Routes.Route(&c.query)
		if !ready || routing == nil || routing.Name != c.routing.Name {
			break
		}
		lease, _ := c.rotate(routing)
		if lease != nil && !lease.Unlisted() {
			c.routing = routing
			return lease
		} else if lease != nil {
			c.tried = append(c.tried, lease.ProxyID())
			c.release(lease)
		}
	}
	return nil
}

// reserveRetry reports whether another proxy can take over from w, and reserves it for retry.
func (c *client) reserveRetry(w *way) bool {
	c.tried = append(c.tried, w.at.proxyID)
	c.undoBinding(w, false)
	c.next = c.pickRetry(true)
	c.tried = c.tried[:len(c.tried)-1]
	possible := c.next != nil || c.paced.awaited()
	if !possible {
		c.confirmBinding(w)
	}
	return possible
}

// expectRetry is reserveRetry after w has failed, so a proxy that retry will wait for counts too.
func (c *client) expectRetry(w *way) bool {
	c.patient = true
	defer func() { c.patient = false }()
	return c.reserveRetry(w)
}

// connect opens a connection through the lease's proxy or, failing that, through others.
// If it returns nil, c.last is the response.
func (c *client) connect(lease Lease) *way {
	for ; ; lease = c.retry() {
		if lease == nil {
			if lease = c.awaitReplacement(); lease == nil {
				break
			}
		}
		w := &c.firstWay
		if c.count > 0 {
			w = new(way)
		}
		*w = way{routing: c.routing.Name, lease: lease, to: c.q.Target, began: time.Now()}
		if len(c.addresses) > 0 {
			one := c.addresses[c.count%len(c.addresses)]
			w.to = target.Target{Addr: one.Addr(), Port: one.Port()}
		}
		c.count++
		c.proxyID = lease.ProxyID()
		c.addLeased(c.proxyID)
		w.hurried = c.count <= c.s.Limits.Retries && c.routing.Stickiness.GetMode() != controlplanev1.Stickiness_MODE_STRICT &&
			c.s.outliers.Distrusts(&c.advice, c.proxyID, c.kind(), c.count)
		again := true
		err := c.open(w, !slices.Contains(c.tried, c.proxyID))
		if c.paced != nil {
			c.s.pauses.Connected(&c.paced.Request, c.proxyID)
		}
		switch {
		case err != nil:
			again = c.openFailed(w, err)
		case c.confirmBinding(w):
			return w
		default:
			_ = w.conn.Close()
			c.last = stickyLost.refusal()
		}
		if c.done(w); !again {
			break
		}
		if w.hurried && c.last.status == http.StatusGatewayTimeout {
			if c.next = c.pickRetry(false); c.next == nil { // no other proxy is free, so this one gets its full time
				c.next, _ = c.pickProxy(c.routing, c.proxyID)
				c.advice = outlier.Advice{}
			}
		}
	}
	return nil
}

// openFailed records a failed dial or handshake, and reports whether another proxy might
// succeed.
func (c *client) openFailed(w *way, err error) bool {
	c.last = notConnected(err)
	var e *upstream.Error
	if !errors.As(err, &e) {
		return false
	}
	if e.Class == controlplanev1.ErrorClass_ERROR_CLASS_CANCELED {
		c.openAbandoned(w, e.Stage)
		return false
	}
	cause := outlier.Unknown
	switch {
	case e.Local:
		cause = outlier.Unrelated
	case e.Stage == upstream.Dial, w.absolute,
		e.Class == controlplanev1.ErrorClass_ERROR_CLASS_PROXY_AUTH, e.Class == controlplanev1.ErrorClass_ERROR_CLASS_TLS:
		cause = outlier.Proxy
	}
	c.s.Log.Debug("attempt failed", "proxy", w.at.proxyID, "routing", w.routing, "error", err)
	c.fail(w, cause, e.Stage, e.Class, e.Status)
	c.undoBinding(w, cause == outlier.Proxy)
	return !e.Local || e.Class == controlplanev1.ErrorClass_ERROR_CLASS_POLICY
}

// failingStatus reports whether the response suggests trying another proxy.
func (c *client) failingStatus(w *way) (outlier.Cause, bool) {
	if c.isRefusal(c.p.Status) {
		return outlier.Ban, true
	}
	failed := false
	switch c.p.Status {
	case http.StatusBadGateway, http.StatusGatewayTimeout:
		failed = true
	case http.StatusServiceUnavailable:
		failed = c.p.Get("Retry-After") == nil
	case http.StatusInternalServerError: // tinyproxy's status when it cannot connect
		failed = c.fromTinyproxy()
	}
	if c.p.Status >= http.StatusBadRequest && w.hurried && c.replayable { // it may be the proxy's own error
		failed = failed || !c.s.outliers.Proven(w.at.proxyID, outlier.Plain)
	}
	return outlier.Unknown, failed && w.absolute // inside a tunnel, only the target responds
}

func (c *client) fromTinyproxy() bool {
	return bytes.HasPrefix(c.p.Get("Server"), []byte("tinyproxy"))
}

func (c *client) outcome(w *way, stage controlplanev1.Outcome_Stage, class controlplanev1.ErrorClass, status int) worker.Outcome {
	took := time.Since(w.began)
	o := worker.Outcome{
		ProxyID: w.at.proxyID, Routing: w.routing, Stage: stage, Success: class == 0, Class: class, Status: status,
		Latency: took, At: w.began.Add(took), TargetHost: c.q.Target.Host(), Client: c.identity(),
	}
	if class != 0 {
		o.Verdict = controlplanev1.Outcome_VERDICT_INCONCLUSIVE
	}
	return o
}

// fail records a failed attempt. It is reported by settle, once the other attempts show
// whether the proxy or the target is at fault.
func (c *client) fail(w *way, cause outlier.Cause, stage controlplanev1.Outcome_Stage, class controlplanev1.ErrorClass, status int) {
	o := c.outcome(w, stage, class, status)
	w.lease.Observe(o.Latency, cause == outlier.Ban) // a refusal must not slow the proxy down for other sites
	c.tried, c.unlisted = append(c.tried, o.ProxyID), w.lease.Unlisted()
	c.failedAttempt = c.count
	c.failures = append(c.failures, outlier.Failure{Outcome: o, Cause: cause, Target: c.evidenceTarget(w), Version: w.at.version})
}

// evidenceTarget identifies the target across proxies, some of which are sent its address.
func (c *client) evidenceTarget(w *way) target.Target {
	if len(c.addresses) > 0 {
		return w.to
	}
	return c.q.Target
}

func (s *Server) logEjection(o *worker.Outcome) {
	s.Stats.Ejections.Add(1)
	message, scope := "proxy ejected", "gateway"
	switch {
	case o.SiteBan:
		message, scope = "proxy suspended for one site", ScopeSite
	case o.Verdict == controlplanev1.Outcome_VERDICT_BANNED:
		message, scope = "proxy suspended for a routing", ScopeRouting
	}
	s.Log.Warn(message, "proxy", o.ProxyID, "routing", o.Routing, "duration", o.EjectedFor, "class", o.Class, "status", o.Status,
		"site", o.TargetHost, "address", s.Address(o.ProxyID), "scope", scope)
}

// settle ends the attempts and reports them. w is the one that succeeded, or nil.
func (c *client) settle(w *way) {
	result := outlier.Result{
		Routing: c.routing, Kind: c.kind(), Trial: c.trial, Advice: &c.advice, Failures: c.failures,
		Site: c.q.Target, Host: c.site, Method: c.q.Method, Page: c.page.URL, Request: c.page.Request,
	}
	var o worker.Outcome
	if w != nil && w.lease != nil {
		o = c.outcome(w, headers, 0, c.p.Status)
		result.ProxyID, result.Version, result.Target = w.at.proxyID, w.at.version, c.evidenceTarget(w)
		result.Latency, result.Proof = o.Latency, w.proved
		for i, f := range c.failures { // a retry that did no better shows nothing
			took := o.Latency
			if f.Stage == controlplanev1.Outcome_STAGE_TUNNEL {
				took -= w.handshake // only the waits for a reply are comparable
			}
			if f.Cause == outlier.Unknown && (f.Status == o.Status && f.Stage == headers && f.Status >= http.StatusBadRequest ||
				f.Class == controlplanev1.ErrorClass_ERROR_CLASS_TIMEOUT && f.Latency <= took) {
				c.failures[i].Cause = outlier.Unrelated
			}
		}
	}
	c.finishRetries(result.ProxyID != "")
	if result.Proof {
		c.s.retries.Succeeded(c.page, result.ProxyID)
	}
	failures, restored := c.s.outliers.Record(&result)
	for _, o := range failures {
		if o.EjectedFor > 0 {
			c.s.logEjection(&o)
		}
		c.report(&o)
	}
	if result.ProxyID == "" {
		if len(c.failures) > 0 {
			c.countFailure()
		}
		return
	}
	if b := w.binding; b != nil && b.failures.Load() > 0 && (w.proved || !c.q.Connect) {
		b.failures.Store(0)
	}
	refusedInVain := c.afterBan() && !w.proved
	if len(c.tried) > 0 && !refusedInVain {
		c.moveBinding(w)
	}
	if c.q.Connect {
		o.Stage, o.Status = upstream.Handshake, 0
	} else {
		w.lease.Observe(o.Latency, true)
	}
	if result.ProxyID == c.trial.ProxyID() && (restored || w.proved) {
		c.s.Log.Info("proxy restored", "proxy", o.ProxyID, "routing", o.Routing, "site", o.TargetHost, "address", c.s.Address(o.ProxyID))
		c.s.wake()
	}
	if restored {
		o.Verdict = controlplanev1.Outcome_VERDICT_RESTORED
	}
	switch {
	case restored:
		o.NoAttempt = c.q.Connect
		c.report(&o)
	case c.q.Connect: // it is reported when it closes
	case c.s.MarkRequests && o.Status != http.StatusSwitchingProtocols:
		c.held, c.latency = true, o.Latency
	default:
		c.report(&o)
	}
}
