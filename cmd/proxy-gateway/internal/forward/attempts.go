package forward

import (
	"bytes"
	"errors"
	"net/http"
	"net/netip"
	"slices"
	"time"

	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/outlier"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"github.com/dodona-project/dodona/sdk/worker"
	"github.com/dodona-project/dodona/sdk/worker/target"
	"github.com/dodona-project/dodona/sdk/worker/upstream"
)

// attempts is the state of one request across the proxies that it tries.
type attempts struct {
	query      worker.Request
	routing    *worker.Routing
	addresses  []netip.AddrPort // with pinned resolution
	replayable bool             // safe to send again after it may have been delivered

	count    int
	ipv6Only bool     // the target has no IPv4 address
	tried    []string // proxies that failed
	failures []outlier.Failure
	trial    outlier.Trial
	last     *refusal // the response if no further attempt succeeds

	abandoned bool // the client gave up, and the current attempt has been reported
}

// shortage is why a pick returned no proxy.
type shortage int

const (
	noneHealthy shortage = iota
	allFull
	stickyLost
)

func (s shortage) refusal() *refusal {
	switch s {
	case allFull:
		return unavailable("all eligible proxies are at capacity")
	case stickyLost:
		return &refusal{status: http.StatusBadGateway, token: "destination_unavailable", why: "this client's sticky proxy is unavailable; the next request will use another proxy"}
	}
	return &refusal{status: http.StatusServiceUnavailable, token: "destination_unavailable", why: "this gateway has no healthy proxy for the routing"}
}

func (c *client) kind() outlier.Kind {
	if c.q.Connect || c.q.WebSocket {
		return outlier.Tunnel
	}
	return outlier.Plain
}

// rotate picks a proxy by the routing's plan, or an ejected one that is due for a trial.
func (c *client) rotate(routing *worker.Routing) (Lease, shortage) {
	if c.count == 0 && c.trial.ProxyID() == "" {
		if c.trial = c.s.outliers.Trial(routing, c.kind(), c.replayable || c.q.Connect); c.trial.ProxyID() != "" {
			if lease, _ := c.s.Routes.PickProxy(routing, c.trial.ProxyID()); lease != nil {
				return lease, 0
			}
		}
	}
	avoid := c.s.outliers.Avoid(routing)
	if len(c.tried) > 0 {
		avoid = slices.Concat(c.tried, avoid)
	}
	if c.ipv6Only || c.q.Target.Addr.Is6() {
		avoid = slices.Concat(routing.IPv4Only, avoid)
	}
	lease, full := c.s.Routes.Pick(routing, &c.query, avoid)
	if lease == nil && !full && c.count == 0 && len(avoid) > 0 {
		lease, full = c.s.Routes.Pick(routing, &c.query, nil) // an ejected proxy is better than none
	}
	if full {
		return nil, allFull
	}
	return lease, noneHealthy
}

// retry picks the proxy for another attempt. It returns nil if none is allowed or free.
func (c *client) retry() Lease {
	if c.count > c.s.Limits.Retries || c.ctx.Err() != nil {
		return nil
	}
	lease, why := c.choose(c.routing)
	if lease != nil {
		c.s.Stats.Retried.Add(1)
	} else if why == stickyLost {
		c.last = why.refusal()
	}
	return lease
}

// connect opens a connection through the lease's proxy or, failing that, through others.
// If it returns nil, c.last is the response.
func (c *client) connect(lease Lease) *way {
	for ; lease != nil; lease = c.retry() {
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
		again := true
		switch err := c.open(w, true); {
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
	if slices.Contains(c.routing.BanStatuses, uint32(c.p.Status)) {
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
	return outlier.Unknown, failed && w.absolute // inside a tunnel, only the target responds
}

func (c *client) fromTinyproxy() bool {
	return bytes.HasPrefix(c.p.Get("Server"), []byte("tinyproxy"))
}

func (c *client) outcome(w *way, stage controlplanev1.Outcome_Stage, class controlplanev1.ErrorClass, status int) worker.Outcome {
	took := time.Since(w.began)
	o := worker.Outcome{
		ProxyID: w.at.proxyID, Routing: w.routing, Stage: stage, Success: class == 0, Class: class, Status: status,
		Latency: took, At: w.began.Add(took), TargetHost: c.q.Target.Host(),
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
	w.lease.Observe(o.Latency, false)
	c.tried = append(c.tried, o.ProxyID)
	c.failures = append(c.failures, outlier.Failure{Outcome: o, Cause: cause, Target: w.to, Version: w.at.version})
}

// settle ends the attempts and reports them. w is the one that succeeded, or nil.
func (c *client) settle(w *way) {
	result := outlier.Result{Routing: c.routing, Kind: c.kind(), Trial: c.trial, Failures: c.failures}
	if w != nil {
		result.ProxyID, result.Target = w.at.proxyID, w.to
	}
	failures, restored := c.s.outliers.Record(&result)
	for _, o := range failures {
		if o.EjectedFor > 0 {
			c.s.Stats.Ejections.Add(1)
			c.s.Log.Warn("proxy ejected", "proxy", o.ProxyID, "routing", o.Routing, "ban", o.Verdict == controlplanev1.Outcome_VERDICT_BANNED,
				"duration", o.EjectedFor, "class", o.Class, "status", o.Status)
		}
		c.s.Report(o)
	}
	if result.ProxyID == "" {
		return
	}
	if len(c.tried) > 0 {
		c.moveBinding(w)
	}
	o := c.outcome(w, headers, 0, c.p.Status)
	if c.q.Connect {
		o.Stage, o.Status = upstream.Handshake, 0
	}
	w.lease.Observe(o.Latency, true)
	if result.ProxyID == c.trial.ProxyID() {
		c.s.Log.Info("proxy restored", "proxy", o.ProxyID, "routing", o.Routing)
		c.s.wake()
	}
	if restored {
		o.Verdict = controlplanev1.Outcome_VERDICT_RESTORED
	}
	if restored || !c.q.Connect { // a tunnel is reported when it closes
		c.s.Report(o)
	}
}
