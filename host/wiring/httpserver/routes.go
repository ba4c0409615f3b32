package httpserver

import (
	"context"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/host/api"
	"github.com/dodona-project/dodona/host/api/ofrep"
	"github.com/dodona-project/dodona/host/ui"
	"github.com/dodona-project/dodona/host/wiring/loop"
	"github.com/dodona-project/dodona/internal/spec/limits"
)

// apiRoutes are the handlers that depend on the edge, which is replaced when the host
// stops waiting for its store.
type apiRoutes struct {
	edge    *api.Edge
	extract http.Handler     // nil while the host waits
	flags   *ofrep.Evaluator // nil while the host waits
	ofrep   http.Handler
}

// Mount serves the API through edge, replacing any previous one. control and extract are
// nil while the host waits for its store.
func (s *Server) Mount(edge *api.Edge, control *api.ControlPlane, extract http.Handler) {
	routes := &apiRoutes{edge: edge, extract: extract}
	if control != nil {
		routes.flags = &ofrep.Evaluator{Store: control.Store, Plane: control.Plane, Reports: control.Reports}
	}
	routes.ofrep = edge.OFREP(routes.flags, s.sameOrigin)
	s.api.Store(routes)
}

// Loops returns the loop that records the use of flags evaluated over OFREP. It
// requires a mounted control plane.
func (s *Server) Loops() []loop.Loop {
	return []loop.Loop{loop.New("ofrep", func(ctx context.Context) error {
		s.api.Load().flags.Run(ctx, "host:ofrep", s.o.Logger.Named("ofrep"))
		return nil
	})}
}

// opsRoutes are all the routes of the plaintext http.ops_listen. Add new routes to
// allRoutes instead.
func (s *Server) opsRoutes() *http.ServeMux {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /healthz", s.serveLiveness)
	mux.HandleFunc("GET /readyz", s.serveReadiness)
	mux.Handle("GET /metrics", s.sameOrigin(func(w http.ResponseWriter, r *http.Request) {
		if r.TLS == nil {
			s.metrics.ServeHTTP(w, r)
			return
		}
		s.api.Load().edge.ProtectMetrics(s.metrics).ServeHTTP(w, r)
	}))
	mux.Handle("/v1/", s.sameOrigin(func(w http.ResponseWriter, r *http.Request) {
		if routes := s.api.Load(); routes != nil && routes.extract != nil {
			routes.extract.ServeHTTP(w, r)
			return
		}
		http.Error(w, "this host is waiting for its store", http.StatusServiceUnavailable)
	}))
	return mux
}

// allRoutes are the routes of http.listen, which is served only once there is an edge.
func (s *Server) allRoutes() *http.ServeMux {
	mux := s.opsRoutes()
	ui.Mount(mux)
	rpc := s.sameOrigin(func(w http.ResponseWriter, r *http.Request) { s.api.Load().edge.HTTP.ServeHTTP(w, r) })
	for method := range api.Policy {
		mux.Handle(method, rpc)
	}
	// The last two are for a misconfigured provider, which gets an error that a browser can read.
	const flags = "/services/{service}/ofrep/v1/evaluate/flags"
	for _, pattern := range []string{flags, flags + "/{key...}", "/services/", "/ofrep/"} {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) { s.api.Load().ofrep.ServeHTTP(w, r) })
	}
	return mux
}

// sameOrigin keeps web pages from using a browser's access to the host. The Origin check
// stops cross-site requests. The Host check stops DNS rebinding, which threatens only
// routes that need neither TLS nor a token.
func (s *Server) sameOrigin(next http.HandlerFunc) http.HandlerFunc {
	allowed := func(name string) bool { return slices.Contains(s.o.Config.AllowedHosts, strings.ToLower(name)) }
	return func(w http.ResponseWriter, r *http.Request) {
		// Scrapers and extraction clients reach a plaintext host by any of its names.
		peer, _ := netip.ParseAddrPort(r.RemoteAddr)
		anyName := r.TLS != nil || r.Pattern == "GET /metrics" || r.Pattern == "/v1/" && (s.o.MTLS || !peer.Addr().IsLoopback())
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
