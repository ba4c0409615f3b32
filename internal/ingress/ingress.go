// Package ingress is the reverse proxy behind dona proxy and dona.Client.Ingress. It maps requests to
// services by the ingress rules and forwards them with package hop. For websites, it adds sticky
// cookies, previews, copies of failed requests for stable, and the history of pages.
package ingress

import (
	"cmp"
	"context"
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

	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/client/hop"
	"github.com/dodona-project/dodona/internal/client/hop/purpose"
	"github.com/dodona-project/dodona/internal/routing/ingressrule"
	"github.com/dodona-project/dodona/internal/spec/name"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// Config has the fields of dona.IngressConfig, which documents them.
type Config struct {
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

	MTLSIdleTimeout time.Duration // replaces IdleTimeout for mTLS, unless it is 0; not in dona.IngressConfig
}

// Ingress is a reverse proxy for HTTP and gRPC requests from outside. The ingress
// rules map a request's host and path to a service, which picks the endpoint.
type Ingress struct {
	client   *client.Client
	config   Config
	errorLog *log.Logger
	only     *ingressUpstream // of Config.Service

	transparent bool

	routes atomic.Pointer[ingressRoutes]
	rules  *client.IngressWatch // it runs unless only is set
}

// Result has the same fields as dona.IngressResult, which documents them.
type Result struct {
	Service  string
	Endpoint decide.Endpoint
	Reason   string
	Err      error
}

// New implements dona.Client.Ingress, which documents it.
func New(c *client.Client, config Config) (*Ingress, error) {
	switch {
	case c.Options().CallerService == "":
		return nil, errors.New("an ingress requires a caller service: pass WithCaller to Dial")
	case config.Service != "" && len(config.Services) > 0:
		return nil, errors.New("ingress: Service and Services cannot be combined")
	case config.Transport != nil && (config.TLS != nil || config.HTTP2):
		return nil, errors.New("ingress: Transport cannot be combined with TLS or HTTP2")
	case config.Transport != nil && c.Options().UsesMTLS():
		return nil, errors.New("ingress: Transport cannot be combined with WithMTLS")
	}
	config.Refresh = max(cmp.Or(config.Refresh, defaultRefresh), minRefresh)
	config.Transport = hop.IgnoringEnvironment(config.Transport)
	i := &Ingress{client: c, config: config}
	i.rules = c.NewIngressWatch(config.Services, config.Refresh, i.use)
	i.errorLog = slog.NewLogLogger(c.Options().Log.Handler(), slog.LevelDebug)
	if config.Service != "" {
		if err := name.Service(config.Service); err != nil {
			return nil, fmt.Errorf("ingress: Service %w", err)
		}
		i.only = i.newUpstream(config.Service)
	}
	if err := c.Go(i.run); err != nil {
		return nil, err
	}
	return i, nil
}

// BeTransparent makes the ingress stand in for a direct connection between two services: a request
// keeps its HTTP version, its query and its forwarding headers. Call it before the first request.
func (i *Ingress) BeTransparent() { i.transparent = true }

// run lasts until the client is closed.
func (i *Ingress) run(ctx context.Context) {
	if i.only == nil {
		i.rules.Run(ctx)
	}
	<-ctx.Done()
	i.closeIdleConnections()
}

// ServeHTTP implements dona.Ingress.ServeHTTP, which documents it.
func (i *Ingress) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	i.Forward(w, r, &Result{})
}

// Forward implements dona.Ingress.Forward, which documents it.
func (i *Ingress) Forward(w http.ResponseWriter, r *http.Request, result *Result) {
	upstream, regions, rejected := i.route(r)
	if rejected != nil {
		if rejected == replyHidden {
			result.Err = errHidden
		}
		rejected.write(w, r, result)
		return
	}
	result.Service = upstream.site.Name()
	x := forwardings.Get().(*forwarding)
	x.Context, x.result, x.transparent = r.Context(), result, i.transparent
	x.hop.site, x.hop.Service, x.hop.Hooks = upstream.site, upstream.site.Service, &x.hop
	x.hop.Timeout, x.hop.Failure, x.hop.Inbound = i.config.Timeout, i.config.Failure, w
	x.hop.ServiceTimeout, x.hop.NoUploadTimeout = i.config.ServiceTimeout, i.config.NoUploadTimeout
	if fromMonitor(w) {
		x.hop.Purpose = purpose.Monitor
	}
	if i.config.Request != nil {
		x.hop.Request = i.config.Request(r)
	}
	if i.only == nil {
		x.hop.Request.IngressRegions = regions
	}
	if result.Err = x.prepare(r, upstream.Scheme); result.Err != nil {
		replyBadRequest.write(w, r, result)
		return
	}
	defer closeBody(x.borrowBody())
	x.takePreviewToken(r)
	if i.config.Rewrite != nil {
		i.config.Rewrite(&x.proxied)
		if upstream.Scheme == "https" { // ProxyRequest.SetURL must not turn TLS off
			x.proxied.Out.URL.Scheme = upstream.Scheme
		}
	}
	if x.servePreviewLink(w) {
		return
	}
	omitDefaultAgent(x.proxied.Out.Header)
	if err := x.send(upstream, &i.config); err != nil {
		x.failed(w, x.proxied.Out, err)
		return
	}
	x.respond(w, i.errorLog)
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
	if rule.Service == ingressrule.Hidden {
		return nil, nil, replyHidden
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
