package appdial

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// sharePorts leaves the choice of a port to connect. bind would not reuse one in TIME_WAIT, so an
// application that closes each connection would exhaust them at 500 requests per second.
func sharePorts(_, _ string, raw syscall.RawConn) error {
	return raw.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_BIND_ADDRESS_NO_PORT, 1) // some sandboxes lack it
	})
}
