package hop

import (
	"context"
	"crypto/tls"
	"fmt"
	"net/http"
	"net/http/httptrace"
	"reflect"
	"strings"

	"golang.org/x/net/http/httpproxy"

	"github.com/dodona-project/dodona/internal/client/inflight"
)

// IgnoringEnvironment returns a copy of base that does not use the environment's forward proxy, if
// base would, as http.DefaultTransport does. Such a proxy may be outside the caller's boundary, and
// it routes plain HTTP by the Host header instead of to the picked endpoint.
func IgnoringEnvironment(base http.RoundTripper) http.RoundTripper {
	t, ok := base.(*http.Transport)
	if !ok || reflect.ValueOf(t.Proxy).Pointer() != reflect.ValueOf(http.ProxyFromEnvironment).Pointer() {
		return base
	}
	if env := httpproxy.FromEnvironment(); env.HTTPProxy == "" && env.HTTPSProxy == "" {
		return base
	}
	t = cloneTransport(t)
	t.Proxy = nil
	return t
}

// cloneTransport keeps HTTP/2, with a connection pool of its own.
func cloneTransport(base *http.Transport) *http.Transport {
	t := base.Clone()
	if base.TLSNextProto["h2"] != nil {
		t.TLSNextProto, t.ForceAttemptHTTP2 = nil, true
	}
	return t
}

// detourError means that an application's transport would not have sent a request to its endpoint.
type detourError struct{ text string }

func (e *detourError) Error() string { return e.text }

func (a *attempt) roundTrip(base http.RoundTripper, req *http.Request) (*http.Response, error) {
	t, ok := base.(*suppliedTransport)
	if !ok {
		return base.RoundTrip(req)
	}
	h, setting := a.hop, "TransportConfig.Base"
	if h.Inbound != nil {
		setting = "IngressConfig.Transport"
	}
	hasRegions := len(h.Request.Regions) > 0 || len(h.Request.IngressRegions) > 0
	return sendDirectly(t, req, setting, hasRegions || h.Service.Calls().Restricted.Load())
}

// sendDirectly stops a request before it is written if net/http is about to send it anywhere but
// to the address in its URL. That also covers a transport inside middleware, whose settings are
// hidden. A dialer may use a tunnel, unless the request is restricted to some regions.
func sendDirectly(base http.RoundTripper, req *http.Request, setting string, restricted bool) (*http.Response, error) {
	address := req.URL.Host
	ctx, cancel := context.WithCancelCause(req.Context()) // the attempt's end releases it
	stop := func(format string, args ...any) { cancel(&detourError{fmt.Sprintf(format, args...)}) }
	trace := &httptrace.ClientTrace{
		GetConn: func(to string) {
			if !strings.EqualFold(to, address) {
				stop("%s connects to %s instead of the endpoint %s; remove its Proxy or add the endpoint to NO_PROXY, "+
					"and put middleware around Client.Transport", setting, to, address)
			}
		},
		GotConn: func(info httptrace.GotConnInfo) {
			if remote := info.Conn.RemoteAddr(); restricted && inflight.IsDetour(address, remote) {
				stop("the dialer of %s (DialContext or DialTLSContext) connects to %s instead of the endpoint %s, "+
					"which data residency does not allow", setting, remote, address)
			}
			secure, isTLS := info.Conn.(*tls.Conn)
			isHTTP2 := isTLS && secure.ConnectionState().NegotiatedProtocol == "h2"
			if detourOf(ctx) != nil && !isHTTP2 {
				_ = info.Conn.Close() // HTTP/1.1 would write the request before it notices the context
			}
		},
	}
	resp, err := base.RoundTrip(req.WithContext(httptrace.WithClientTrace(ctx, trace)))
	if detour := detourOf(ctx); detour != nil {
		if err == nil {
			closeBody(resp.Body)
		}
		return nil, detour
	}
	return resp, err
}

func detourOf(ctx context.Context) *detourError {
	detour, _ := context.Cause(ctx).(*detourError) //nolint:errorlint // sendDirectly does not wrap it
	return detour
}
