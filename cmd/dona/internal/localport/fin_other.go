//go:build !linux

package localport

import (
	"net"
	"syscall"
)

func holdFINs(*net.TCPListener) error { return nil }

func admitFIN(*net.TCPConn) error { return nil }

func hasBacklog(syscall.Conn) bool { return false }
