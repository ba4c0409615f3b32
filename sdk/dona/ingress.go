package dona

import (
	"context"
	"crypto/tls"
	"net/http"
	"net/http/httputil"
	"time"

	"github.com/dodona-project/dodona/internal/ingress"
)

// IngressConfig configures an Ingress. The zero value routes by the rules of all
// services that the caller may watch.
type IngressConfig struct {
	// Services limits routing to the rules of these services; empty = all. A request for
	// the rule of another service gets 503.
	Services []string
	// Refresh is the longest wait before reconnecting to a host; 5 s when 0, at least 100 ms.
	Refresh time.Duration
	// Request returns the unit, attributes and regions for an HTTP request; nil =
	// none. The ingress adds the rule's regions and the endpoints already tried.
	Request func(*http.Request) Request
	// Sticky issues a cookie that keeps a browser's pages and their assets on one
	// variant and one endpoint. Its random unit applies to requests for which Request returns none.
	Sticky bool
	// StickyBrowsers, unless Sticky is set, issues that cookie only for a browser's page load while
	// several variants can serve, and pins no endpoint. It is the default of dona proxy, but not
	// here, where an application may have set Sticky to false to get no cookie.
	StickyBrowsers bool
	// NoReplicaAffinity balances a sticky visitor's requests across the endpoints of its variant.
	NoReplicaAffinity bool
	// Transport calls the endpoints; nil = a direct transport that uses HTTP/2 for
	// gRPC and HTTP/1.1 otherwise. It cannot be combined with TLS, HTTP2 or WithMTLS.
	// Only an *http.Transport can use mTLS, as a copy with other TLS settings.
	Transport http.RoundTripper

	// Service, if set, receives every request, and ingress rules are not used.
	Service string
	// TLS returns the TLS configuration for a service's endpoints. ServerName defaults to the
	// service name. An endpoint that advertises mTLS gets that instead, unless TLS returns nil,
	// which means plaintext for every endpoint. If TLS is set, WithMTLS does not apply to this ingress.
	TLS func(service string) *tls.Config
	// HTTP2 sends all requests except protocol upgrades over HTTP/2.
	HTTP2 bool
	// Rewrite modifies the outbound request after X-Forwarded-* and Via have been set.
	// Delete Via here if an endpoint is nginx, which otherwise does not compress responses.
	Rewrite func(*httputil.ProxyRequest)
	// Timeout limits the wait for an endpoint, as in TransportConfig; 0 = no limit. Unlike
	// dona proxy, the SDK has no default, which would cut the application's own deadlines short.
	Timeout time.Duration
	// ServiceTimeout replaces Timeout with the upstream timeout in a service's policy, if it has one.
	ServiceTimeout bool
	// NoUploadTimeout exempts pauses in a request body from Timeout. Set it if the server limits them.
	NoUploadTimeout bool
	// IdleTimeout closes idle HTTP/1.1 connections of the default transport; 0 = 90 s, or 55 s
	// with mTLS; negative = no reuse.
	IdleTimeout time.Duration
	// Plaintext, if set, replaces net/http for HTTP/1.1 without TLS. It returns a transport
	// that closes connections after idleTimeout, or after each response if that is 0.
	Plaintext func(idleTimeout time.Duration) http.RoundTripper
	// Failure classifies responses, as in TransportConfig.
	Failure func(*http.Response) bool
}

// Ingress is a reverse proxy for HTTP and gRPC requests from outside. The ingress
// rules map a request's host and path to a service, which picks the endpoint.
type Ingress ingress.Ingress

func (i *Ingress) impl() *ingress.Ingress { return (*ingress.Ingress)(i) }

// IngressResult describes how a request was routed, for access logs and metrics.
type IngressResult struct {
	Service  string   // empty if no rule matched
	Endpoint Endpoint // of the last attempt; zero if there was none
	// Reason is empty if the endpoint's response was forwarded, or a preview link was served.
	// Otherwise it is no_route, bad_request, body_too_large, client_timeout, client_closed, no_endpoint,
	// variant_withdrawn, upstream_timeout, upstream_error, preview_invalid or preview_ended.
	Reason string
	Err    error // the cause, which the client never sees
}

// Ingress returns a handler that routes by the ingress rules and starts to watch
// them. The client must have a caller service; see WithCaller.
func (c *Client) Ingress(config IngressConfig) (*Ingress, error) {
	i, err := ingress.New(c.impl(), ingress.Config{
		Services: config.Services, Service: config.Service, Refresh: config.Refresh, Request: config.Request,
		Sticky: config.Sticky, StickyBrowsers: config.StickyBrowsers, NoReplicaAffinity: config.NoReplicaAffinity,
		Transport: config.Transport, TLS: config.TLS, HTTP2: config.HTTP2, Plaintext: config.Plaintext, IdleTimeout: config.IdleTimeout,
		Timeout: config.Timeout, ServiceTimeout: config.ServiceTimeout, NoUploadTimeout: config.NoUploadTimeout,
		Rewrite: config.Rewrite, Failure: config.Failure,
	})
	return (*Ingress)(i), err
}

// ServeHTTP forwards a request. It responds 404 if no rule matches, 400, 408 or 413
// to an invalid request, 503 if no endpoint is eligible or the ingress may not use the rule,
// 502 if the endpoint fails and 504 if it times out. A gRPC client gets the corresponding
// gRPC status.
func (i *Ingress) ServeHTTP(w http.ResponseWriter, r *http.Request) { i.impl().ServeHTTP(w, r) }

// Forward is ServeHTTP that also fills in result. Like httputil.ReverseProxy, it
// panics with http.ErrAbortHandler if a response breaks off or the client has left,
// so read result in a deferred call.
func (i *Ingress) Forward(w http.ResponseWriter, r *http.Request, result *IngressResult) {
	i.impl().Forward(w, r, (*ingress.Result)(result))
}

// Ready waits until the rules were read for the first time or, with
// IngressConfig.Service, until that service is ready.
func (i *Ingress) Ready(ctx context.Context) error { return i.impl().Ready(ctx) }

// Problem returns the reason why the rules could not be refreshed or some are invalid, or nil.
// Requests continue to use the last rules that were loaded.
func (i *Ingress) Problem() error { return i.impl().Problem() }

// ReportCertificate reports a problem with the TLS certificate that visitors get for a domain.
// expires is zero if there is no certificate. A host raises an alarm for the domain's service, and
// clears it a minute after the last report. The call does not block.
func (i *Ingress) ReportCertificate(domain string, expires time.Time, problem error) {
	i.impl().ReportCertificate(domain, expires, problem)
}
