//go:build !linux

package socket

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"syscall"
	"time"
)

// Listener returns l.
func Listener(l net.Listener) net.Listener { return l }

// Adopt returns conn.
func Adopt(conn net.Conn) net.Conn { return conn }

// Dial connects with package net, without TCP keepalive.
func Dial(ctx context.Context, to netip.AddrPort, deadline time.Time) (net.Conn, error) {
	return (&net.Dialer{Deadline: deadline, KeepAlive: -1}).DialContext(ctx, "tcp", to.String())
}

// Splice requires Linux.
func Splice(_, _ *Conn, _ int) (n int, writing bool, err error) {
	return 0, false, errors.ErrUnsupported
}

func release(fd int) { _ = syscall.Close(fd) }
