package dona

import (
	"fmt"
	"net/http"
	"sync"
	"time"
)

// TransportConfig configures [Client.Transport]. The zero value is ready to use.
type TransportConfig struct {
	// Request returns the routing inputs for an HTTP request; nil = [FromContext] of its
	// context. The transport adds the endpoints already tried.
	Request func(*http.Request) Request
	// Base sends the requests; nil = a new transport with a 5 s dial timeout and no HTTP proxy,
	// which does not lose requests to endpoints that close idle connections without notice.
	// Requests go directly to their endpoint: an *http.Transport ignores the environment's proxy,
	// and any other proxy results in a *RequestError.
	Base http.RoundTripper
	// Timeout limits the wait for response headers, and for more of a body that is
	// not a stream. Upload progress restarts it. It is checked every 100 ms and
	// results in ErrUpstreamTimeout. 0 = none.
	Timeout time.Duration
	// Failure reports whether a response counts against its endpoint. It must not
	// read the body. For gRPC and gRPC-Web it is called when grpc-status has arrived.
	// nil = status 500 and above, or the gRPC codes that donagrpc counts.
	Failure func(*http.Response) bool
}

// Transport returns an [http.RoundTripper] that treats the URL's host as a service name: a
// request for http://checkout/pay goes to an endpoint of checkout, with that Host header. For
// https, an *http.Transport without a ServerName accepts a certificate for the service name or
// the endpoint's address. With [WithMTLS], both schemes use mTLS, and Base must be nil or an
// *http.Transport, whose TLS settings are replaced.
//
// A request that could not be sent, or a safe request that got no response, fails over to
// another endpoint (see [Service.Failover]), unless its body was read and it has no GetBody.
// There are up to 3 attempts, and each is reported. If no endpoint is eligible, the error is a
// [*DeniedError] or an [*UnavailableError].
//
// The first request to a service waits up to 2.5 s for its snapshot and starts a watch that lasts
// until the client is closed, so do not take service names from user input.
func (c *Client) Transport(config TransportConfig) http.RoundTripper {
	if config.Request == nil {
		config.Request = func(r *http.Request) Request { return FromContext(r.Context()) }
	}
	config.Base = ignoringEnvironment(config.Base)
	t := &transport{client: c, config: config, plain: supplied(config.Base)}
	if t.plain == nil {
		t.plain = newReusePolicy(defaultIdleTimeout, func(idle time.Duration) http.RoundTripper { return direct(idle) })
	}
	return t
}

type transport struct {
	client *Client
	config TransportConfig
	plain  http.RoundTripper
	https  sync.Map // *Service to its http.RoundTripper
}

func (t *transport) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.URL.Host == "" || req.URL.Host != req.URL.Hostname() {
		closeBody(req.Body)
		return nil, fmt.Errorf("URL %.200q must have the form http://<service>/<path>, without a port", req.URL.Redacted())
	}
	if t.config.Timeout < 0 {
		closeBody(req.Body)
		return nil, fmt.Errorf("TransportConfig.Timeout must not be negative, got %v", t.config.Timeout)
	}
	h := &hop{service: t.client.Service(req.URL.Host), request: t.config.Request(req), timeout: t.config.Timeout, failure: t.config.Failure}
	if t.config.Base == nil {
		h.service.probeSilent()
	}
	if t.client.opts.usesMTLSTo(h.service.name) {
		return t.sendOverMTLS(h, req)
	}
	if req.URL.Scheme != "https" {
		return h.send(t.plain, req)
	}
	base, ok := t.https.Load(h.service)
	if !ok {
		base, _ = t.https.LoadOrStore(h.service, t.newHTTPS(h.service.name))
	}
	return h.send(base.(http.RoundTripper), req)
}

func (t *transport) newHTTPS(service string) http.RoundTripper {
	if t.config.Base != nil {
		return supplied(withServiceName(t.config.Base, service))
	}
	return newReusePolicy(defaultIdleTimeout, func(idle time.Duration) http.RoundTripper { return withServiceName(direct(idle), service) })
}

// CloseIdleConnections closes those of the base, for http.Client.
func (t *transport) CloseIdleConnections() {
	closeIdle(t.plain)
	for _, base := range t.https.Range {
		closeIdle(base.(http.RoundTripper))
	}
}
