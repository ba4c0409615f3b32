package dona

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"net/http"
	"net/http/httputil"
	"strings"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/internal/client/purpose"
	"github.com/dodona-project/dodona/internal/spec/name"
)

// IngressConfig configures an Ingress. The zero value routes by the rules of all
// services that the caller may watch.
type IngressConfig struct {
	// Services limits routing to the rules of these services; empty = all.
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
	Transport http.RoundTripper

	// Service, if set, receives every request, and ingress rules are not used.
	Service string
	// TLS returns the TLS configuration for a service's endpoints, or nil for
	// plaintext. ServerName defaults to the service name. If it is set, WithMTLS
	// does not apply to this ingress.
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
	// IdleTimeout closes idle HTTP/1.1 connections of the default transport; 0 = 90 s,
	// negative = no reuse.
	IdleTimeout time.Duration
	// Plaintext, if set, replaces net/http for HTTP/1.1 without TLS. It returns a transport
	// that closes connections after idleTimeout, or after each response if that is 0.
	Plaintext func(idleTimeout time.Duration) http.RoundTripper
	// Failure classifies responses, as in TransportConfig.
	Failure func(*http.Response) bool
}

// Ingress is a reverse proxy for HTTP and gRPC requests from outside. The ingress
// rules map a request's host and path to a service, which picks the endpoint.
type Ingress struct {
	client   *Client
	config   IngressConfig
	errorLog *log.Logger
	only     *ingressUpstream // of IngressConfig.Service

	routes  atomic.Pointer[ingressRoutes]
	problem atomic.Pointer[error]
	ready   chan struct{} // closed with the first routes
}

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
	switch {
	case c.opts.callerService == "":
		return nil, errors.New("an ingress requires a caller service: pass WithCaller to Dial")
	case config.Service != "" && len(config.Services) > 0:
		return nil, errors.New("ingress: Service and Services cannot be combined")
	case config.Transport != nil && (config.TLS != nil || config.HTTP2):
		return nil, errors.New("ingress: Transport cannot be combined with TLS or HTTP2")
	case config.Transport != nil && c.opts.usesMTLS():
		return nil, errors.New("ingress: Transport cannot be combined with WithMTLS")
	}
	config.Refresh = max(cmp.Or(config.Refresh, defaultRefresh), minRefresh)
	config.Transport = ignoringEnvironment(config.Transport)
	i := &Ingress{client: c, config: config, ready: make(chan struct{})}
	i.errorLog = slog.NewLogLogger(c.opts.log.Handler(), slog.LevelDebug)
	if config.Service != "" {
		if err := name.Service(config.Service); err != nil {
			return nil, fmt.Errorf("ingress: Service %w", err)
		}
		i.only = i.newUpstream(config.Service)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil, ErrClosed
	}
	c.work.Go(func() {
		if i.only == nil {
			c.startWatch(c.ctx, i)
		}
		<-c.ctx.Done()
		i.closeIdleConnections()
	})
	return i, nil
}

// ServeHTTP forwards a request. It responds 404 if no rule matches, 400, 408 or 413
// to an invalid request, 503 if no endpoint is eligible, 502 if the endpoint fails
// and 504 if it times out. A gRPC client gets the corresponding gRPC status.
func (i *Ingress) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	i.Forward(w, r, &IngressResult{})
}

// Forward is ServeHTTP that also fills in result. Like httputil.ReverseProxy, it
// panics with http.ErrAbortHandler if a response breaks off or the client has left,
// so read result in a deferred call.
func (i *Ingress) Forward(w http.ResponseWriter, r *http.Request, result *IngressResult) {
	upstream, regions, rejected := i.route(r)
	if rejected != nil {
		rejected.write(w, r, result)
		return
	}
	result.Service = upstream.service.name
	x := forwardings.Get().(*forwarding)
	x.Context, x.result = r.Context(), result
	x.hop.service, x.hop.timeout, x.hop.failure, x.hop.inbound = upstream.service, i.config.Timeout, i.config.Failure, w
	x.hop.serviceTimeout, x.hop.noUploadTimeout = i.config.ServiceTimeout, i.config.NoUploadTimeout
	if fromMonitor(w) {
		x.hop.purpose = purpose.Monitor
	}
	if i.config.Request != nil {
		x.hop.request = i.config.Request(r)
	}
	if i.only == nil {
		x.hop.request.IngressRegions = regions
	}
	if result.Err = x.prepare(r, upstream.scheme); result.Err != nil {
		replyBadRequest.write(w, r, result)
		return
	}
	// An HTTP/2 transport has to close the body to end a stream whose client is not sending.
	if x.out.Body != nil && r.ProtoMajor != 2 {
		x.out.Body = &borrowedBody{Reader: x.out.Body}
		defer closeBody(x.out.Body)
	}
	x.takePreviewToken(r)
	if i.config.Rewrite != nil {
		i.config.Rewrite(&x.proxied)
		if upstream.scheme == "https" { // ProxyRequest.SetURL must not turn TLS off
			x.proxied.Out.URL.Scheme = upstream.scheme
		}
	}
	if x.servePreviewLink(w) {
		return
	}
	if header := x.proxied.Out.Header; header["User-Agent"] == nil {
		header["User-Agent"] = nil // stops net/http from adding its own
	}
	if err := x.send(upstream, &i.config); err != nil {
		x.failed(w, x.proxied.Out, err)
	} else if x.response.StatusCode == http.StatusSwitchingProtocols {
		x.switchProtocols(w, i.errorLog)
	} else {
		x.relay(w)
		x.recycle()
	}
}

func (i *Ingress) route(r *http.Request) (_ *ingressUpstream, regions []string, _ *ingressReply) {
	routes := i.routes.Load()
	switch {
	case r.Method == http.MethodConnect, r.URL.Opaque != "":
		return nil, nil, replyBadRequest
	case i.only != nil:
		return i.only, nil, nil
	case routes == nil:
		return nil, nil, replyNoEndpoint
	case dotted(r.URL.Path): // the endpoint might resolve it differently from the rules
		return nil, nil, replyDotSegments
	}
	rule, found := routes.table.Resolve(r.Host, r.URL.Path)
	if !found {
		return nil, nil, replyNoRoute
	}
	return routes.upstreams[rule.Service], rule.AllowedRegions, nil
}

func dotted(path string) bool {
	for segment := range strings.SplitSeq(path, "/") {
		if segment == "." || segment == ".." {
			return true
		}
	}
	return false
}
