package forward

import (
	"time"

	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/accesslog"
)

// summary is what the access log needs to know about the current request.
type summary struct {
	started     time.Time
	name        string // of the authenticated client
	session     string
	routingName string
	proxyID     string // of the last attempt
	status      int    // 0 = no response was sent
	problem     string
	sent        int64 // bytes written to the upstream by the last attempt
}

// begin starts the summary of a request.
func (c *client) begin() {
	c.summary, c.conn.written = summary{}, 0
	if c.s.Access != nil {
		c.started = time.Now()
	}
}

// logAccess logs the current request, once.
func (c *client) logAccess() {
	if c.started.IsZero() {
		return
	}
	e := &accesslog.Entry{
		Time: c.started.UTC(), ClientIP: c.ip, Client: c.name, Session: c.session, Protocol: "http",
		Method: c.q.Method[:min(len(c.q.Method), 32)], Routing: c.routingName, Proxy: c.proxyID, Attempts: c.count,
		Status: c.status, Error: c.problem, BytesUp: c.sent, BytesDown: c.conn.written,
		DurationMS: float64(time.Since(c.started).Microseconds()) / 1000,
	}
	if c.socks {
		e.Protocol = "socks5"
	}
	if c.q.Target.Port != 0 {
		e.Target = c.q.Target.String()
	}
	c.started = time.Time{}
	c.s.Access(e)
}
