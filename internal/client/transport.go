package client

import (
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// TransportConfig has the same fields as dona.TransportConfig, which documents them.
type TransportConfig struct {
	Request func(*http.Request) decide.Request
	Base    http.RoundTripper
	Timeout time.Duration
	Failure func(*http.Response) bool
}

// Transport implements dona.Client.Transport, which documents it.
func (c *Client) Transport(config TransportConfig) http.RoundTripper {
	if config.Request == nil {
		config.Request = func(r *http.Request) decide.Request { return FromContext(r.Context()) }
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
