//go:build !linux

package socket

import (
	"errors"
	"net"
	"net/netip"
)

// PeerOwner fails, because only Linux reports who has opened a TCP socket.
func PeerOwner(net.Conn) (Owner, error) { return Owner{}, errors.ErrUnsupported }

// ListenerOwner fails like PeerOwner.
func ListenerOwner(netip.AddrPort) (Owner, error) { return Owner{}, errors.ErrUnsupported }

// FromOwnUser is always true, because only Linux reports who has opened a TCP connection.
func FromOwnUser(net.Conn) (bool, error) { return true, nil }
