//go:build unix

package socket

import (
	"context"
	"errors"
	"net"
	"os"
	"strconv"
	"syscall"
)

var errBound = errors.New("address is available")

// CheckBind verifies that a listener could use an address. It never listens, because a
// client that connected meanwhile would be reset instead of refused.
func CheckBind(address *net.TCPAddr) error {
	// Package net picks the address family and socket options. Any error from Control
	// stops it before it listens.
	config := net.ListenConfig{Control: func(network, _ string, raw syscall.RawConn) (err error) {
		if failed := raw.Control(func(fd uintptr) { err = syscall.Bind(int(fd), bindAddress(network, address)) }); failed != nil {
			return failed
		}
		if err != nil {
			return os.NewSyscallError("bind", err)
		}
		return errBound
	}}
	config.SetMultipathTCP(false)
	if _, err := config.Listen(context.Background(), "tcp", address.String()); !errors.Is(err, errBound) {
		return err
	}
	return nil
}

// bindAddress converts an address for a "tcp4" or "tcp6" socket. A wildcard of either
// family stays all zeros.
func bindAddress(network string, address *net.TCPAddr) syscall.Sockaddr {
	ip := address.IP
	if ip.IsUnspecified() {
		ip = nil
	}
	if network == "tcp4" {
		v4 := &syscall.SockaddrInet4{Port: address.Port}
		copy(v4.Addr[:], ip.To4())
		return v4
	}
	v6 := &syscall.SockaddrInet6{Port: address.Port}
	copy(v6.Addr[:], ip)
	if link, err := net.InterfaceByName(address.Zone); err == nil {
		v6.ZoneId = uint32(link.Index)
	} else if index, err := strconv.ParseUint(address.Zone, 10, 32); err == nil {
		v6.ZoneId = uint32(index)
	}
	return v6
}
