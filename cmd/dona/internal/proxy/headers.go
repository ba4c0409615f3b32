package proxy

import (
	"encoding/binary"
	"encoding/hex"
	"math/rand/v2"
	"net/http"
	"net/http/httputil"
	"net/netip"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/ingress"
)

const requestIDHeader = "X-Request-Id"

// rewrite completes the outbound request, on which the ingress has already replaced
// X-Forwarded-For, -Host and -Proto.
func (s *Server) rewrite(p *httputil.ProxyRequest) {
	// The proxy never interprets the query, so it forwards even parameters that Go
	// cannot parse, such as those separated by semicolons.
	p.Out.URL.RawQuery = p.In.URL.RawQuery
	in, out := p.In.Header, p.Out.Header
	delete(out, "Proxy") // CGI applications would see it as HTTP_PROXY
	if s.config.NoVia {  // the ingress has appended this proxy to a single line
		if end := strings.LastIndexByte(out.Get("Via"), ','); end >= 0 {
			out["Via"][0] = out["Via"][0][:end]
		} else {
			delete(out, "Via")
		}
	}
	if s.config.Compress {
		restoreTags(out)
	}
	addRequestID(p)
	trusted := s.trusts(p.In)
	for name := range out {
		switch name {
		case "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto":
		default:
			if isForwarding(name) && (!trusted || strings.Contains(name, "_")) {
				delete(out, name)
			}
		}
	}
	if !trusted {
		s.adviseTrust(p.In)
		return
	}
	out.Set("X-Forwarded-For", strings.Join(slices.Concat(in["X-Forwarded-For"], out["X-Forwarded-For"]), ", "))
	for _, name := range []string{"Forwarded", "X-Forwarded-Host", "X-Forwarded-Proto"} {
		if values := in[name]; len(values) > 0 {
			out[name] = values
		}
	}
}

func addRequestID(p *httputil.ProxyRequest) {
	in, out := p.In.Header, p.Out.Header
	if ids := out[requestIDHeader]; len(ids) == 0 || ids[0] == "" {
		ids = []string{newRequestID()}
		in[requestIDHeader], out[requestIDHeader] = ids, ids // the access log reads the inbound request
	}
}

func (s *Server) trusts(r *http.Request) bool {
	if len(s.config.TrustedProxies) == 0 {
		return false
	}
	peer, err := netip.ParseAddrPort(r.RemoteAddr)
	return err == nil && s.trustsAddr(peer.Addr())
}

func (s *Server) trustsAddr(addr netip.Addr) bool {
	return slices.ContainsFunc(s.config.TrustedProxies, func(p netip.Prefix) bool { return p.Contains(addr.Unmap().WithZone("")) })
}

// adviseTrust warns once if an untrusted peer appears to be the operator's own front server.
func (s *Server) adviseTrust(r *http.Request) {
	if len(r.Header["X-Forwarded-Proto"]) == 0 || s.advised.Load() {
		return
	}
	peer, _ := netip.ParseAddrPort(r.RemoteAddr)
	if addr := peer.Addr(); (addr.IsPrivate() || addr.IsLoopback()) && !s.advised.Swap(true) {
		s.config.Log.Warn("discarding X-Forwarded-Proto, which can cause redirect loops; if this peer is your load balancer, add it to --trusted-proxy", "peer", addr.String())
	}
}

// forwardedClient returns the address from which the trusted proxies received a request, or "".
// Earlier entries of X-Forwarded-For are the client's own claims.
func (s *Server) forwardedClient(r *http.Request) (client string) {
	if !s.trusts(r) {
		return ""
	}
	for _, entry := range slices.Backward(strings.Split(strings.Join(r.Header["X-Forwarded-For"], ","), ",")) {
		client = strings.TrimSpace(entry)
		if addr, err := netip.ParseAddr(client); err != nil || !s.trustsAddr(addr) {
			break
		}
	}
	return client
}

var _ ingress.ClientResolver = (*response)(nil)

// ForwardedClient gives the ingress the client's address for the requests that it samples.
func (w *response) ForwardedClient() string { return w.server.forwardedClient(w.request) }

// newRequestID returns 32 random hexadecimal digits. They are not a secret.
func newRequestID() string {
	var id [16]byte
	binary.LittleEndian.PutUint64(id[:8], rand.Uint64())
	binary.LittleEndian.PutUint64(id[8:], rand.Uint64())
	return hex.EncodeToString(id[:])
}

// isForwarding reports whether applications expect a header to come from a proxy.
// CGI and WSGI servers treat underscores as hyphens.
func isForwarding(name string) bool {
	if !strings.HasPrefix(name, "X") {
		return false
	}
	name = http.CanonicalHeaderKey(strings.ReplaceAll(name, "_", "-"))
	return strings.HasPrefix(name, "X-Forwarded-") || name == "X-Real-Ip"
}
