package forward

import (
	"cmp"
	"net/http"
	"time"

	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/accesslog"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"github.com/dodona-project/dodona/sdk/worker"
)

// noRouting is reported for a request that matched none. Hosts reject an empty name.
const noRouting = "none"

// summary is what the access log and the hosts' totals need to know about the current request.
type summary struct {
	started     time.Time // only with an access log
	name        string    // of the authenticated client
	session     string
	labels      []worker.Label // from the username
	routingName string
	proxyID     string // of the last attempt
	status      int    // 0 = no response was sent
	problem     string
	sent        int64 // bytes written to the upstream by the last attempt

	latency    time.Duration // of the held success
	reported   int32         // attempts
	held       bool          // the last attempt succeeded, and is reported with the request's end
	refused    bool          // the response is the site's refusal, or the site has paused every proxy
	unfinished bool

	attemptLog
}

// begin starts the summary of a request.
func (c *client) begin() {
	c.summary, c.conn.written = summary{unfinished: true}, 0
	if c.s.Access != nil {
		c.started = time.Now()
	}
}

// identity is the client's login or, without one, its address.
func (c *client) identity() string { return cmp.Or(c.name, c.ip) }

// report sends an outcome to the hosts, which count each attempt once.
func (c *client) report(o *worker.Outcome) {
	o.NoAttempt = o.NoAttempt || int(c.reported) >= c.count
	if !o.NoAttempt {
		c.reported++
	}
	if o.NoAttempt || !c.unfinished || c.noteAttempt(o) {
		c.s.Report(*o)
	}
}

// finish accounts for the current request, once.
func (c *client) finish() { c.finishWith(nil, time.Now()) }

// finishWith is finish for a request whose last attempt ends with it. last may be nil.
func (c *client) finishWith(last *worker.Outcome, now time.Time) {
	if !c.unfinished {
		return
	}
	c.unfinished = false
	result := accesslog.NoRequest
	if c.isRequest() {
		result = c.countRequest(last, now)
	}
	if c.s.Access != nil {
		c.logAccess(result)
	}
}

// countRequest adds the request to the gateway's metrics and the hosts' totals.
func (c *client) countRequest(last *worker.Outcome, now time.Time) accesslog.Result {
	c.s.Stats.BytesUp.Add(c.sent)
	c.s.Stats.BytesDown.Add(c.conn.written)
	if c.held || last != nil {
		c.lastFailed = false
	}
	result := c.result(now)
	c.settleDoubts(result)
	// An error status may be the proxy's own, and an unused tunnel shows nothing.
	if result == accesslog.Served && c.status < http.StatusBadRequest && c.sent > 0 {
		c.reachability().served(c.proxyID, now)
	}
	switch {
	case c.s.MarkRequests:
		c.reportEnd(last, result, now)
	case last != nil:
		c.report(last)
	}
	return result
}

// reportEnd reports the one outcome that corresponds to the request's access log entry.
func (c *client) reportEnd(last *worker.Outcome, result accesslog.Result, now time.Time) {
	o := c.withoutAttempt()
	switch {
	case last != nil:
		o = *last
	case c.held:
		o.Stage, o.Verdict, o.NoAttempt = headers, 0, false
		o.Success, o.Status, o.Latency = true, c.status, c.latency
	case int(c.reported) < c.count: // the client left before the attempt had a result
		o.Class, o.NoAttempt = controlplanev1.ErrorClass_ERROR_CLASS_CANCELED, false
	case c.anonymous(): // a stranger must not choose what the hosts store
		o.TargetHost, o.Client = "", ""
	case c.isBanReport():
		o.TargetHost = ""
	}
	o.Request, o.BytesUp, o.BytesDown = controlplanev1.Outcome_REQUEST_SERVED, c.sent, c.conn.written
	o.Rejected, o.Refused = result == accesslog.Rejected, result == accesslog.Refused
	o.At = now
	if result == accesslog.Failed {
		o.Request = controlplanev1.Outcome_REQUEST_FAILED
	}
	c.report(&o)
}

// withoutAttempt returns an outcome in the form that no host uses as health evidence.
func (c *client) withoutAttempt() worker.Outcome {
	return worker.Outcome{
		ProxyID: c.proxyID, Routing: cmp.Or(c.routingName, noRouting), TargetHost: c.q.Target.Host(), Client: c.identity(),
		Stage: controlplanev1.Outcome_STAGE_TUNNEL, Verdict: controlplanev1.Outcome_VERDICT_INCONCLUSIVE, NoAttempt: true,
	}
}

func (c *client) logAccess(result accesslog.Result) {
	e := &accesslog.Entry{
		Time: c.started.UTC(), ClientIP: c.ip, Client: c.name, Session: c.session, Protocol: "http",
		Method: c.q.Method[:min(len(c.q.Method), 32)], Routing: c.routingName, Proxy: c.proxyID, Attempts: c.count,
		Status: c.status, Result: result, Error: c.problem, BytesUp: c.sent, BytesDown: c.conn.written,
		DurationMS: float64(time.Since(c.started).Microseconds()) / 1000,
	}
	if c.socks {
		e.Protocol = "socks5"
	}
	if c.q.Target.Port != 0 {
		e.Target = c.q.Target.String()
	}
	c.s.Access(e)
}
