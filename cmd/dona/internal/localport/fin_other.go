//go:build !linux

package localport

import "net"

func holdFINs(*net.TCPListener) error { return nil }

func admitFIN(*net.TCPConn) error { return nil }
