package hop

import (
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// TransportConfig has the same fields as dona.TransportConfig, which documents them.
type TransportConfig struct {
	Request func(*http.Request) decide.Request
	Base    http.RoundTripper
	Timeout time.Duration
	Failure func(*http.Response) bool
}

// NewTransport implements dona.Client.Transport, which documents it.
func NewTransport(c *client.Client, config TransportConfig) http.RoundTripper {
	if config.Request == nil {
		config.Request = func(r *http.Request) decide.Request { return client.FromContext(r.Context()) }
	}
	config.Base = IgnoringEnvironment(config.Base)
	t := &transport{client: c, config: config, plain: supplied(config.Base)}
	if t.plain == nil {
		t.plain = newReusePolicy(defaultIdleTimeout, func(idle time.Duration) http.RoundTripper { return direct(idle) })
	}
	return t
}

type transport struct {
	client *client.Client
	config TransportConfig
	plain  http.RoundTripper

	http, https sync.Map // by the URL's scheme: *Service to its *serviceTransport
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
	service := ServiceOf(t.client.Service(req.URL.Host))
	h := &Hop{Service: service, Request: t.config.Request(req), Timeout: t.config.Timeout, Failure: t.config.Failure}
	if t.config.Base == nil {
		h.Service.ProbeSilent()
	}
	byService := &t.http
	if req.URL.Scheme == "https" {
		byService = &t.https
	}
	base, ok := byService.Load(service)
	if !ok {
		base, _ = byService.LoadOrStore(service, t.newBase(service.Service, req.URL.Scheme))
	}
	return h.Send(base.(*serviceTransport), req, nil)
}

func (t *transport) newBase(s *client.Service, scheme string) *serviceTransport {
	base, config := newServiceTransport(s, t.plain), s.MTLSConfig()
	if scheme == "https" {
		base.RoundTripper = t.newHTTPS(s.Name())
	}
	if t.config.Base != nil {
		base.secureSupplied(t.config.Base, config, "TransportConfig.Base", "wrap the result of Client.Transport instead")
	} else if config != nil {
		base.secureHTTP1(config, MTLSIdleTimeout, func(h *Handshaker, idle time.Duration) http.RoundTripper {
			return dialingTLS(direct(idle), h)
		})
	}
	return base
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
	for _, base := range t.http.Range {
		base.(*serviceTransport).closeIdleMTLS()
	}
	for _, base := range t.https.Range {
		base.(*serviceTransport).CloseIdleConnections()
	}
}
