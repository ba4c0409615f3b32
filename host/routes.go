package host

import (
	"context"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"
	"google.golang.org/grpc"

	"github.com/dodona-project/dodona/host/api"
	"github.com/dodona-project/dodona/host/internal/access"
	"github.com/dodona-project/dodona/host/internal/ofrep"
	"github.com/dodona-project/dodona/host/limits"
	"github.com/dodona-project/dodona/host/pool/rest"
	"github.com/dodona-project/dodona/sdk/shared/console"
)

// apiRoutes are the handlers that depend on the edge, which is replaced when the host
// stops waiting for its store.
type apiRoutes struct {
	edge    *api.Edge
	extract http.Handler     // nil while the host waits
	flags   *ofrep.Evaluator // nil while the host waits
	ofrep   http.Handler
}

// loadRoles reads identity.roles_file.
func (h *Host) loadRoles() (err error) {
	if file := h.config.RolesFile; file != "" {
		if h.roles, err = access.LoadMapping(file, h.config.TrustDomain); err != nil {
			return wrong("identity.roles_file", "is invalid:\n%v", err)
		}
	}
	return nil
}

// openEdge mounts the API on the HTTP listeners and returns its gRPC server.
func (h *Host) openEdge(o api.Options) (*grpc.Server, error) {
	o.Roles = h.roles
	edge, err := api.NewEdge(o)
	if err != nil {
		return nil, err
	}
	routes := &apiRoutes{edge: edge}
	if o.PoolAdmin != nil {
		routes.extract = rest.New(rest.Options{Pool: h.pool, Tokens: h.extractTokens, Admit: edge.AdmitREST, Logger: h.log.Named("rest")})
	}
	if c := o.ControlPlane; c != nil {
		routes.flags = &ofrep.Evaluator{Store: c.Store, Plane: c.Plane, Reports: c.Reports}
	}
	routes.ofrep = edge.OFREP(routes.flags, h.sameOrigin)
	h.routes.Store(routes)
	return edge.GRPC, nil
}

// runOFREP records the exposures of flags that this host evaluates for its clients.
func (h *Host) runOFREP(ctx context.Context) error {
	h.routes.Load().flags.Run(ctx, "host:ofrep", h.log.Named("ofrep"))
	return nil
}

// opsRoutes are all the routes of the plaintext http.ops_listen. Add new routes to
// allRoutes instead.
func (h *Host) opsRoutes() *http.ServeMux {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /healthz", h.serveLiveness)
	mux.HandleFunc("GET /readyz", h.serveReadiness)
	metrics := promhttp.HandlerFor(h.metrics, promhttp.HandlerOpts{Registry: h.metrics})
	mux.Handle("GET /metrics", h.sameOrigin(func(w http.ResponseWriter, r *http.Request) {
		if r.TLS == nil {
			metrics.ServeHTTP(w, r)
			return
		}
		h.routes.Load().edge.ProtectMetrics(metrics).ServeHTTP(w, r)
	}))
	mux.Handle("/v1/", h.sameOrigin(func(w http.ResponseWriter, r *http.Request) {
		if routes := h.routes.Load(); routes != nil && routes.extract != nil {
			routes.extract.ServeHTTP(w, r)
			return
		}
		http.Error(w, "this host is waiting for its store", http.StatusServiceUnavailable)
	}))
	return mux
}

// allRoutes are the routes of http.listen, which is served only once there is an edge.
func (h *Host) allRoutes() *http.ServeMux {
	mux := h.opsRoutes()
	console.Mount(mux)
	rpc := h.sameOrigin(func(w http.ResponseWriter, r *http.Request) { h.routes.Load().edge.HTTP.ServeHTTP(w, r) })
	for method := range api.Policy {
		mux.Handle(method, rpc)
	}
	evaluate := func(w http.ResponseWriter, r *http.Request) { h.routes.Load().ofrep.ServeHTTP(w, r) }
	for _, method := range []string{http.MethodPost, http.MethodOptions} {
		mux.HandleFunc(method+" /services/{service}/ofrep/v1/evaluate/flags", evaluate)
		mux.HandleFunc(method+" /services/{service}/ofrep/v1/evaluate/flags/{key...}", evaluate)
	}
	return mux
}

// stopHTTP gives requests in flight a second to finish.
func (h *Host) stopHTTP() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = h.http.Shutdown(ctx)
	_ = h.http.Close()
}

// sameOrigin keeps web pages from using a browser's access to the host. The Origin check
// stops cross-site requests. The Host check stops DNS rebinding, which threatens only
// routes that need neither TLS nor a token.
func (h *Host) sameOrigin(next http.HandlerFunc) http.HandlerFunc {
	allowed := func(name string) bool { return slices.Contains(h.config.AllowedHosts, strings.ToLower(name)) }
	return func(w http.ResponseWriter, r *http.Request) {
		// Scrapers and extraction clients reach a plaintext host by any of its names.
		peer, _ := netip.ParseAddrPort(r.RemoteAddr)
		anyName := r.TLS != nil || r.Pattern == "GET /metrics" || r.Pattern == "/v1/" && (h.secured() || !peer.Addr().IsLoopback())
		if name := (&url.URL{Host: r.Host}).Hostname(); !anyName && !localName(name) && !allowed(name) {
			http.Error(w, "the Host header "+limits.Quote(name)+" is not a loopback name; add it to http.allowed_hosts", http.StatusMisdirectedRequest)
			return
		}
		for _, origin := range r.Header.Values("Origin") {
			u, err := url.Parse(origin)
			if err != nil || u.Host == "" || r.TLS != nil && u.Scheme != "https" || !strings.EqualFold(u.Host, r.Host) && !allowed(u.Host) {
				http.Error(w, "the Origin header "+limits.Quote(origin)+" does not match this host ("+limits.Quote(r.Host)+
					"); a reverse proxy must forward Host with its port (nginx: proxy_set_header Host $http_host)", http.StatusForbidden)
				return
			}
		}
		next(w, r)
	}
}

// localName accepts an empty name too: HTTP/1.0 clients may omit it, but browsers do not.
func localName(name string) bool {
	address, err := netip.ParseAddr(name)
	return name == "" || strings.EqualFold(strings.TrimSuffix(name, "."), "localhost") || err == nil && address.IsLoopback()
}
