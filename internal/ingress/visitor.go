package ingress

import (
	"cmp"
	"net/http"
	"net/netip"
	"slices"

	"github.com/dodona-project/dodona/internal/client/hop/visits"
)

// ClientResolver is a ResponseWriter that knows the trusted proxies in front of it. A server may supply one.
type ClientResolver interface {
	// ForwardedClient returns the address from which they received the request, or "".
	ForwardedClient() string
	// Bypassed reports whether they send some of that client's requests directly to the endpoints.
	Bypassed() bool
}

func (h *siteHop) Anonymous() bool {
	if v := h.visit; v != nil {
		return v.Issued && h.Request.Unit == v.Unit
	}
	return h.Request.Unit == ""
}

func (h *siteHop) HasVisited() bool { return h.visit != nil && !h.visit.Issued }

// WasServedBy verifies the cookie's tag for a variant.
func (h *siteHop) WasServedBy(variant string) bool {
	v := h.visit
	return v != nil && len(v.Tags) > 0 && slices.Contains(v.Tags, v.Tag(variant))
}

// Network returns the visitor's IPv4 address, or the /64 of its IPv6 address, because one client
// can use all of those.
func (h *siteHop) Network(req *http.Request) netip.Prefix {
	address := req.RemoteAddr
	if w, ok := h.Inbound.(ClientResolver); ok {
		address = cmp.Or(w.ForwardedClient(), address)
	}
	withPort, err := netip.ParseAddrPort(address)
	addr := withPort.Addr()
	if err != nil {
		if addr, err = netip.ParseAddr(address); err != nil {
			return netip.Prefix{}
		}
	}
	addr = addr.Unmap()
	return netip.PrefixFrom(addr, min(addr.BitLen(), 64)).Masked()
}

func (h *siteHop) visitsClient(req *http.Request) visits.Client {
	network := string(h.Network(req).AppendTo(nil))
	if h.Anonymous() {
		return visits.NewClient("", network)
	}
	return visits.NewClient(h.Request.Unit, network)
}
