//go:build !linux

package tunnel

import (
	"net"
	"time"
)

// probePeer leaves the decision to the kernel's keepalives, which cover only an idle connection.
func probePeer(conn net.Conn, timeout time.Duration) (observable bool) {
	if tcp, ok := conn.(*net.TCPConn); ok {
		idle, interval := keepAliveFor(timeout)
		config := net.KeepAliveConfig{Enable: true, Idle: idle, Interval: interval, Count: int((timeout - idle) / interval)}
		_ = tcp.SetKeepAliveConfig(config) // the defaults only take longer
	}
	return false
}

func restoreBackoff(net.Conn) {}

func statusOf(net.Conn) socketStatus { return socketStatus{} }
