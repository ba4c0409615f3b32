package client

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
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// IngressConfig has the same fields as dona.IngressConfig, which documents them.
type IngressConfig struct {
	Services          []string
	Refresh           time.Duration
	Request           func(*http.Request) decide.Request
	Sticky            bool
	StickyBrowsers    bool
	NoReplicaAffinity bool
	Transport         http.RoundTripper
	Service           string
	TLS               func(service string) *tls.Config
	HTTP2             bool
	Rewrite           func(*httputil.ProxyRequest)
	Timeout           time.Duration
	ServiceTimeout    bool
	NoUploadTimeout   bool
	IdleTimeout       time.Duration
	Plaintext         func(idleTimeout time.Duration) http.RoundTripper
	Failure           func(*http.Response) bool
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

// IngressResult has the same fields as dona.IngressResult, which documents them.
type IngressResult struct {
	Service  string
	Endpoint decide.Endpoint
	Reason   string
	Err      error
}

// Ingress implements dona.Client.Ingress, which documents it.
func (c *Client) Ingress(config IngressConfig) (*Ingress, error) {
	switch {
	case c.opts.CallerService == "":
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
	i.errorLog = slog.NewLogLogger(c.opts.Log.Handler(), slog.LevelDebug)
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

// ServeHTTP implements dona.Ingress.ServeHTTP, which documents it.
func (i *Ingress) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	i.Forward(w, r, &IngressResult{})
}

// Forward implements dona.Ingress.Forward, which documents it.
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
