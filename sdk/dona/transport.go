package dona

import (
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"
)

// TransportConfig says how a transport decides and calls. The zero value takes what
// a decision depends on from the request's context; see NewContext.
type TransportConfig struct {
	// Request says what the decision for an HTTP request depends on. Tried
	// endpoints are added to its answer. nil = what NewContext put in the context.
	Request func(*http.Request) Request
	// Base makes the calls to the endpoints; nil = one of its own without proxies.
	Base http.RoundTripper
	// Timeout limits the wait for response headers, and for more of a body that is
	// not a stream. Upload progress restarts it. It is checked every 100 ms and
	// results in ErrUpstreamTimeout. 0 = none.
	Timeout time.Duration
	// Failure reports whether a response counts against its endpoint. It must not
	// read the body. For gRPC it is called when grpc-status has arrived.
	// nil = status 500 and above, or the gRPC codes that donagrpc counts.
	Failure func(*http.Response) bool
}

// Transport makes an http.RoundTripper for requests to services by name: a request
// for http://checkout/pay goes to the endpoint that the service checkout decides
// for it, with checkout as its Host header. A request that cannot be sent, and a
// safe one that gets no answer, is sent to another endpoint, up to 3 attempts in
// all, unless its body was read and it has no GetBody; see Service.Failover. Every
// attempt is reported. For https, an *http.Transport without a ServerName accepts
// a certificate for the service name or for the endpoint's address.
//
// A service is watched from the first request to it until the client is closed, so
// hosts of URLs must not come from outside. The error of a request that nothing may
// or can serve is a *DeniedError or *UnavailableError. The first request to a
// service waits up to 2 s for its snapshot.
func (c *Client) Transport(config TransportConfig) http.RoundTripper {
	if config.Request == nil {
		config.Request = func(r *http.Request) Request { return FromContext(r.Context()) }
	}
	if config.Base == nil {
		config.Base = direct(false)
	}
	return &transport{client: c, config: config}
}

// direct makes the transport to endpoints. asIs passes bodies on as they come.
func direct(asIs bool) *http.Transport {
	return &http.Transport{
		DialContext:         (&net.Dialer{Timeout: 5 * time.Second}).DialContext,
		MaxIdleConnsPerHost: 64, IdleConnTimeout: 90 * time.Second, DisableCompression: asIs,
	}
}

type transport struct {
	client *Client
	config TransportConfig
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
	if req.URL.Scheme != "https" {
		return h.send(t.config.Base, req)
	}
	base, ok := t.https.Load(h.service)
	if !ok {
		base, _ = t.https.LoadOrStore(h.service, withServiceName(t.config.Base, h.service.name))
	}
	return h.send(base.(http.RoundTripper), req)
}

// CloseIdleConnections closes those of the base, for http.Client.
func (t *transport) CloseIdleConnections() {
	if base, ok := t.config.Base.(interface{ CloseIdleConnections() }); ok {
		base.CloseIdleConnections()
	}
	for _, base := range t.https.Range {
		if s, ok := base.(*serviceTLS); ok {
			s.byName.CloseIdleConnections()
		}
	}
}
