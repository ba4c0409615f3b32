//go:build !linux

package socket

import (
	"context"
	"net"
	"net/netip"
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
