//go:build !linux

package register

import (
	"context"
	"net"
	"net/netip"
	"time"
)

// foreignListener cannot find the owner of a socket on this platform.
func foreignListener(port, pid int) bool { return false }

func isUnrelated(netip.AddrPort, int) bool { return false }

// listenAddresses returns the addresses of this machine that accept connections on a port.
func listenAddresses(ctx context.Context, port string) (open []netip.AddrPort) {
	addresses, _ := net.InterfaceAddrs()
	for _, address := range addresses {
		network, ok := address.(*net.IPNet)
		if !ok {
			continue
		}
		conn, err := (&net.Dialer{Timeout: 250 * time.Millisecond}).DialContext(ctx, "tcp", net.JoinHostPort(network.IP.String(), port))
		if err == nil {
			remote := conn.RemoteAddr().(*net.TCPAddr).AddrPort()
			open = append(open, netip.AddrPortFrom(remote.Addr().Unmap(), remote.Port()))
			_ = conn.Close()
		}
	}
	return open
}
