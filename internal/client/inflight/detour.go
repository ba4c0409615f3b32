package inflight

import (
	"net"
	"net/netip"
	"strconv"
)

// IsDetour reports whether a connection that was opened for address leads elsewhere, such as to a
// forward proxy. For a DNS name it compares only the port. It cannot tell for anything but TCP.
func IsDetour(address string, remote net.Addr) bool {
	tcp, isTCP := remote.(*net.TCPAddr)
	host, port, err := net.SplitHostPort(address)
	if !isTCP || err != nil {
		return false
	}
	if number, err := strconv.Atoi(port); err == nil && number != tcp.Port {
		return true
	}
	ip, err := netip.ParseAddr(host)
	if err != nil || ip.IsUnspecified() {
		return false
	}
	return ip.Unmap().WithZone("") != tcp.AddrPort().Addr().Unmap().WithZone("")
}
