//go:build !linux

package nftrules

import (
	"errors"
	"net/netip"
)

// ClosePort fails, because this platform has no nftables.
func ClosePort(uint16, netip.Addr) (Table, error) {
	return nil, errors.New("nftables requires Linux")
}
