//go:build !linux

package socket

import "net"

// FromOwnUser is always true, because only Linux reports who has opened a TCP connection.
func FromOwnUser(net.Conn) (bool, error) { return true, nil }
