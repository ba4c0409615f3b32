package protocol

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net"
	"os"
	"sync/atomic"
)

// This file identifies a caller across restarts. dona proxy passes a [ListenerID] to the SDK, which
// otherwise makes its own. It is sent with watches and reports, so that the hosts stop waiting for the previous process.

// A ListenerID is a hash of a machine and a listen address. It is empty if nil, and until Set.
type ListenerID struct{ hash atomic.Pointer[string] }

// Set records the address on which this process listens.
func (id *ListenerID) Set(address net.Addr) {
	// Either may be missing. The host also compares the proxy's IP address.
	name, _ := os.Hostname()
	machine, _ := os.ReadFile("/etc/machine-id")
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %s", name, machine, address))
	id.hash.Store(new(hex.EncodeToString(sum[:16])))
}

func (id *ListenerID) String() string {
	if id == nil || id.hash.Load() == nil {
		return ""
	}
	return *id.hash.Load()
}

type listenerKey struct{}

// WithListenerID returns a context that passes id to dona.Dial.
func WithListenerID(ctx context.Context, id *ListenerID) context.Context {
	return context.WithValue(ctx, listenerKey{}, id)
}

// ListenerIDFrom returns the ListenerID in ctx, or nil.
func ListenerIDFrom(ctx context.Context) *ListenerID {
	id, _ := ctx.Value(listenerKey{}).(*ListenerID)
	return id
}
