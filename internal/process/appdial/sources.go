package appdial

import (
	"net"
	"net/netip"
	"runtime"
	"slices"
)

// withoutOwnAddress is outside the default rules of PostgreSQL, Redis and nginx for local clients.
// Istio uses it too. IPv6 has no such address.
var withoutOwnAddress = netip.AddrFrom4([4]byte{127, 0, 0, 6})

// Windows routes nothing between loopback and another address.
const ownAddressReachesLoopback = runtime.GOOS != "windows"

// ownAddresses returns the addresses of the machine in the order of its interfaces.
func ownAddresses() ([]netip.Addr, error) {
	all, err := net.InterfaceAddrs()
	var own []netip.Addr
	for _, a := range all {
		if network, isIP := a.(*net.IPNet); isIP {
			ip, _ := netip.AddrFromSlice(network.IP) // sourcesFor skips an invalid one
			own = append(own, ip.Unmap())
		}
	}
	return own, err
}

// sourcesFor returns the addresses from which to connect to an address of this machine, best first.
// The list never mixes withoutOwnAddress with others, so that no failure can lead to it.
func sourcesFor(to, preferred netip.Addr, own []netip.Addr) []netip.Addr {
	if !to.IsLoopback() {
		return []netip.Addr{to}
	}
	var first, routable, linkLocal []netip.Addr
	for _, ip := range own {
		switch {
		case !ownAddressReachesLoopback, ip.Is4() != to.Is4():
		case ip.IsGlobalUnicast() && ip == preferred:
			first = append(first, ip)
		case ip.IsGlobalUnicast():
			routable = append(routable, ip)
		case ip.IsLinkLocalUnicast() && ip.Is4(): // in IPv6, it would tie the socket to its interface
			linkLocal = append(linkLocal, ip)
		}
	}
	sources := slices.Concat(first, routable, linkLocal)
	if len(sources) == 0 && to.Is4() {
		return []netip.Addr{withoutOwnAddress}
	}
	return sources
}
