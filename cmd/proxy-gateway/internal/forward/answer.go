package forward

import (
	"context"
	"errors"
	"io"
	"math"
	"net"
	"net/http"
	"os"
	"strconv"
	"time"

	"github.com/dodona-project/dodona/cmd/internal/wire"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"github.com/dodona-project/dodona/sdk/worker/fault"
	"github.com/dodona-project/dodona/sdk/worker/target"
	"github.com/dodona-project/dodona/sdk/worker/upstream"
)

// refusal is an answer of the gateway's own.
type refusal struct {
	status int
	token  string // the error type of RFC 9209
	why    string // for people; no addresses of proxies and no credentials
	close  bool   // the connection is of no use any more
	silent bool   // nobody is there to be answered
	full   bool   // every eligible proxy is at capacity
	socks  []byte // for a SOCKS5 client; nil = the reply that matches status

	after  time.Duration // for Retry-After; at least a second is sent
	bySite bool          // the site has paused every proxy
}

// proxyName is how this gateway calls itself in Proxy-Status.
const proxyName = "proxy-gateway"

func (r *refusal) append(to []byte, proxyID string, body bool, last bool) []byte {
	to = append(strconv.AppendInt(append(to, "HTTP/1.1 "...), int64(r.status), 10), ' ')
	to = append(append(to, http.StatusText(r.status)...), "\r\nProxy-Status: "+proxyName...)
	if r.token != "" {
		to = append(append(to, "; error="...), r.token...)
	}
	to = append(to, "; details="...)
	to = append(appendQuoted(to, r.why), "\r\n"...)
	to = wire.AppendProxyID(to, proxyID)
	switch r.status {
	case http.StatusProxyAuthRequired:
		to = append(to, "Proxy-Authenticate: Basic realm=\"proxy-gateway\", charset=\"UTF-8\"\r\n"...)
	case http.StatusServiceUnavailable, http.StatusTooManyRequests:
		seconds := max(int64(math.Ceil(r.after.Seconds())), 1)
		to = append(strconv.AppendInt(append(to, "Retry-After: "...), seconds, 10), "\r\n"...)
	}
	if last {
		to = append(to, "Connection: close\r\n"...)
	}
	to = append(to, "Content-Type: text/plain; charset=utf-8\r\nContent-Length: "...)
	to = append(strconv.AppendInt(to, int64(len(r.why)+1), 10), "\r\n\r\n"...)
	if body {
		to = append(append(to, r.why...), '\n')
	}
	return to
}

// appendQuoted appends a string as structured fields have it: ASCII that can be seen.
func appendQuoted(to []byte, text string) []byte {
	to = append(to, '"')
	for _, c := range []byte(text) {
		switch {
		case c == '"' || c == '\\':
			to = append(to, '\\', c)
		case c < ' ' || c > '~':
			to = append(to, '?')
		default:
			to = append(to, c)
		}
	}
	return append(to, '"')
}

// badRequest is the answer to a head that was not read.
func badRequest(err error) *refusal {
	var malformed *wire.Malformed
	var wrongTarget *target.Malformed
	switch {
	case errors.Is(err, wire.ErrVersion):
		return &refusal{status: http.StatusHTTPVersionNotSupported, token: "http_request_error", why: err.Error(), close: true}
	case errors.Is(err, wire.ErrHeadTooLong):
		return &refusal{status: http.StatusRequestHeaderFieldsTooLarge, token: "http_request_error", why: err.Error(), close: true}
	case errors.As(err, &malformed), errors.As(err, &wrongTarget):
		return &refusal{status: http.StatusBadRequest, token: "http_request_error", why: err.Error(), close: true}
	case errors.Is(err, os.ErrDeadlineExceeded):
		return &refusal{status: http.StatusRequestTimeout, token: "http_request_error", why: "timed out reading the request", close: true}
	}
	return &refusal{silent: true, close: true}
}

// unavailable is the answer when nothing has room.
func unavailable(why string) *refusal {
	return &refusal{status: http.StatusServiceUnavailable, token: "connection_limit_reached", why: why}
}

// noView is the answer while nothing says what is led where.
func noView() *refusal {
	r := unavailable("the gateway has no valid snapshot from the control plane")
	r.token = "destination_unavailable"
	return r
}

// denied is the answer to a target that the policy refuses.
func denied(to target.Target, r *target.Refusal) *refusal {
	token := "http_request_denied"
	if to.Addr.IsValid() {
		token = "destination_ip_prohibited"
	}
	return &refusal{status: http.StatusForbidden, token: token, why: r.Error()}
}

// tokens are the error types of RFC 9209, by the class of an error.
var tokens = map[controlplanev1.ErrorClass]string{
	controlplanev1.ErrorClass_ERROR_CLASS_TIMEOUT:      "connection_timeout",
	controlplanev1.ErrorClass_ERROR_CLASS_REFUSED:      "connection_refused",
	controlplanev1.ErrorClass_ERROR_CLASS_RESET:        "connection_terminated",
	controlplanev1.ErrorClass_ERROR_CLASS_DNS:          "dns_error",
	controlplanev1.ErrorClass_ERROR_CLASS_TLS:          "tls_protocol_error",
	controlplanev1.ErrorClass_ERROR_CLASS_PROXY_AUTH:   "proxy_configuration_error",
	controlplanev1.ErrorClass_ERROR_CLASS_PROXY_STATUS: "destination_unavailable",
	controlplanev1.ErrorClass_ERROR_CLASS_POLICY:       "proxy_configuration_error",
}

// notConnected is the answer when no connection came about.
func notConnected(err error) *refusal {
	var e *upstream.Error
	var refused *target.Refusal
	class := fault.Class(err)
	why := "cannot connect to the target: " + reason(class, err)
	switch {
	case errors.As(err, &e):
		class = e.Class
		if why = "cannot connect to the upstream proxy: "; e.Stage == upstream.Handshake {
			why = "upstream proxy handshake failed: "
		}
		why += reason(class, e.Err)
	case errors.As(err, &refused):
		return &refusal{status: http.StatusForbidden, token: "destination_ip_prohibited", why: refused.Error()}
	}
	r := &refusal{status: http.StatusBadGateway, token: tokens[class], why: why}
	if r.token == "" {
		r.token = "proxy_internal_error"
	}
	switch class {
	case controlplanev1.ErrorClass_ERROR_CLASS_TIMEOUT:
		r.status = http.StatusGatewayTimeout
	case controlplanev1.ErrorClass_ERROR_CLASS_CANCELED:
		r.silent, r.close = true, true
	}
	return r
}

// reason says why a connection did not come about, without a name or an address of the
// other side, or of who looked it up.
func reason(class controlplanev1.ErrorClass, err error) string {
	switch class {
	case controlplanev1.ErrorClass_ERROR_CLASS_DNS:
		return "DNS lookup failed"
	case controlplanev1.ErrorClass_ERROR_CLASS_TIMEOUT:
		return "timed out"
	case controlplanev1.ErrorClass_ERROR_CLASS_TLS:
		return "TLS handshake or certificate verification failed"
	case controlplanev1.ErrorClass_ERROR_CLASS_POLICY:
		if errors.As(err, new(*target.Refusal)) {
			return "address class not allowed"
		}
	}
	return fault.Text(err)
}

// noResponse is the answer when no response was read after the request went out.
func noResponse(err error) *refusal {
	var malformed *wire.Malformed
	r := &refusal{status: http.StatusBadGateway, token: "http_response_incomplete", why: "cannot read the upstream response: " + fault.Text(err)}
	switch {
	case errors.As(err, &malformed):
		r.token, r.why = "http_protocol_error", "malformed upstream response: "+malformed.Why
	case errors.Is(err, wire.ErrHeadTooLong):
		r.token, r.why = "http_response_header_section_size", "upstream response: "+err.Error()
	case errors.Is(err, os.ErrDeadlineExceeded):
		r.status, r.token, r.why = http.StatusGatewayTimeout, "http_response_timeout", "timed out waiting for the upstream response"
	case errors.Is(err, io.EOF):
		r.token, r.why = "connection_terminated", "the upstream closed the connection without a response"
	}
	return r
}

// answer sends an answer of the gateway's own. It reports whether the connection can be
// used for another request.
func (c *client) answer(r *refusal) bool {
	if r.silent {
		c.problem = "client_disconnected"
		c.finish()
		return false
	}
	c.s.Stats.Own[r.status].Add(1)
	// What follows a body that nobody read, or a refused CONNECT, could be taken for a
	// request.
	body := c.q.Length != 0
	early := c.q.Connect && (r.status != http.StatusProxyAuthRequired || len(c.r.Buffered()) > 0)
	last := r.close || c.socks || body || early || !c.q.Persistent() || c.leave.Load()
	sent := c.tell(func(to []byte) []byte {
		if c.socks {
			return append(to, r.socksMessage()...)
		}
		return r.append(to, c.proxyID, c.q.Method != http.MethodHead, last)
	})
	c.status, c.problem, c.refused = r.status, r.token, r.bySite
	c.finish()
	if !sent {
		return false
	}
	if last {
		c.conn.linger()
	}
	return !last
}

// isTimeout reports a limit of time that was met, a context's too.
func isTimeout(err error) bool {
	var timeout net.Error
	return errors.Is(err, context.DeadlineExceeded) || errors.As(err, &timeout) && timeout.Timeout()
}
