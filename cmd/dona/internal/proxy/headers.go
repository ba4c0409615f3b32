package proxy

import (
	"net/http"
	"net/http/httputil"
	"net/netip"
	"slices"
	"strings"
)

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
		return
	}
	out.Set("X-Forwarded-For", strings.Join(slices.Concat(in["X-Forwarded-For"], out["X-Forwarded-For"]), ", "))
	for _, name := range []string{"Forwarded", "X-Forwarded-Host", "X-Forwarded-Proto"} {
		if values := in[name]; len(values) > 0 {
			out[name] = values
		}
	}
}

func (s *Server) trusts(r *http.Request) bool {
	if len(s.config.TrustedProxies) == 0 {
		return false
	}
	peer, err := netip.ParseAddrPort(r.RemoteAddr)
	return err == nil && slices.ContainsFunc(s.config.TrustedProxies, func(p netip.Prefix) bool {
		return p.Contains(peer.Addr().Unmap().WithZone(""))
	})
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
