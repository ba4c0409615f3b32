package forward

import (
	"net/http"
	"time"

	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/accesslog"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"github.com/dodona-project/dodona/sdk/worker"
)

// socksMethodReply is the size of the reply to a SOCKS5 greeting.
const socksMethodReply = 2

// attemptLog is what the reported attempts of a request show about who is at fault.
type attemptLog struct {
	doubtful   []worker.Outcome // failures that are reported when the request's end shows whose they are
	lastFailed bool             // and not with a refusal
	witnesses  int8             // proxies that have worked before, and could not reach the site
}

// anonymous reports whether the gateway requires a login, and the request has no valid one.
func (c *client) anonymous() bool { return c.s.Clients != nil && c.name == "" }

func (c *client) isBanReport() bool { return !c.q.Connect && c.q.Target.Name == controlHost }

// isRequest is false for a login challenge and for an accepted ban report.
func (c *client) isRequest() bool {
	if c.status != http.StatusProxyAuthRequired {
		return !c.isBanReport() || c.status != http.StatusOK
	}
	if c.socks { // a client that offers a password gets a second reply
		return c.conn.written > socksMethodReply
	}
	return c.q.Login != nil
}

// result classifies the request that has just ended.
func (c *client) result(now time.Time) accesslog.Result {
	switch {
	case c.anonymous():
		return accesslog.Rejected
	case c.refused:
		return accesslog.Refused
	case c.clientAtFault():
		return accesslog.Rejected
	case c.problem == "" && !c.lastFailed && c.status == http.StatusServiceUnavailable: // the site's own
		return accesslog.Refused
	case c.problem == "" && !c.unanswered():
		return accesslog.Served
	case c.siteIsDown(now):
		return accesslog.Refused
	}
	return accesslog.Failed
}

func (c *client) clientAtFault() bool {
	switch c.problem {
	case "":
		return false
	case "http_request_error":
		return true
	case "client_disconnected": // clients often time out before the gateway does
		return !c.lastFailed && !c.waitedForEmptyRouting()
	case "http_response_incomplete":
		return !c.lastFailed && (c.ctx.Err() != nil || c.closedForWriting())
	}
	return c.isBanReport() || c.status/100 == 4
}

func (c *client) waitedForEmptyRouting() bool {
	if c.count > 0 || c.routing == nil {
		return false
	}
	return c.routing.OnUnavailable == controlplanev1.OnUnavailable_ON_UNAVAILABLE_WAIT && len(c.s.Routes.Proxies(c.routing)) == 0
}

// unanswered reports whether the client got a 5xx response that may be the proxy's own, or a
// tunnel that did not lead to the site.
func (c *client) unanswered() bool {
	return c.lastFailed && (c.q.Connect || c.status >= http.StatusInternalServerError)
}

// siteIsDown reports whether a request that could not be served failed because of its site.
func (c *client) siteIsDown(now time.Time) bool {
	if c.count > 0 {
		// Some servers shed load with 503, which an HTTP proxy could also have sent. It is the site's if it came
		// through two proxies that have worked, and the site has just served another request.
		shedsLoad := c.status == http.StatusServiceUnavailable && c.witnesses > 1 && c.reachability().siteFlaps(now)
		down := c.witnesses > 0 && c.reachability().onlySiteFails(now)
		return c.lastFailed && (down || shedsLoad)
	}
	// The gateway itself resolved the name or connected, unless it had no proxy.
	unreachable := c.status == http.StatusBadGateway || c.status == http.StatusGatewayTimeout
	return unreachable && c.problem != "destination_unavailable" && c.reachability().onlySiteFails(now)
}

// noteAttempt classifies an attempt. It returns false if the attempt is kept for settleDoubts.
func (c *client) noteAttempt(o *worker.Outcome) (ready bool) {
	c.lastFailed = !o.Success && o.Class != controlplanev1.ErrorClass_ERROR_CLASS_CANCELED
	if !c.lastFailed {
		return true
	}
	if o.Stage == headers && c.isRefusal(o.Status) {
		o.Refused, c.lastFailed = true, false
		return true
	}
	if !reachedProxy(o) {
		return true
	}
	if c.reachability().hasWorked(o.ProxyID) {
		c.witnesses++
	}
	if !c.s.MarkRequests || o.Verdict != controlplanev1.Outcome_VERDICT_INCONCLUSIVE {
		c.reachability().forget(o.ProxyID)
		return true
	}
	c.doubtful = append(c.doubtful, *o)
	return false
}

// reachedProxy reports whether a failed attempt got past connecting and logging in to the proxy.
func reachedProxy(o *worker.Outcome) bool {
	switch o.Class {
	case controlplanev1.ErrorClass_ERROR_CLASS_PROXY_AUTH, controlplanev1.ErrorClass_ERROR_CLASS_TLS, controlplanev1.ErrorClass_ERROR_CLASS_POLICY:
		return false
	}
	return o.Stage != controlplanev1.Outcome_STAGE_DIAL
}

// settleDoubts reports the failed attempts that noteAttempt has kept.
func (c *client) settleDoubts(result accesslog.Result) {
	siteDown := result == accesslog.Refused && !c.refused
	for i, o := range c.doubtful {
		// The client gave up on the last attempt, which then succeeded.
		outwaited := c.held && int(c.reported) >= c.count && i == len(c.doubtful)-1
		switch {
		case siteDown:
			o.Refused = true
		case outwaited && o.ProxyID == c.proxyID:
			o.Class = controlplanev1.ErrorClass_ERROR_CLASS_CANCELED
		default:
			c.reachability().forget(o.ProxyID)
		}
		c.s.Report(o)
	}
	c.doubtful = nil
}
