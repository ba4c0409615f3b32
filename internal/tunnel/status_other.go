//go:build !linux

package tunnel

import "net"

// probePeer leaves the decision to the kernel's keepalives, which cover only an idle connection.
func probePeer(conn net.Conn, config net.KeepAliveConfig) (observable bool) {
	if tcp, ok := conn.(*net.TCPConn); ok {
		_ = tcp.SetKeepAliveConfig(config) // the defaults only take longer
	}
	return false
}

func restoreBackoff(net.Conn) {}

func statusOf(net.Conn) socketStatus { return socketStatus{} }
