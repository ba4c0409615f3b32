// Package listenerid identifies a caller across restarts. dona proxy passes an [ID] to the SDK, which
// otherwise makes its own. It is sent with watches and reports, so that the hosts stop waiting for the previous process.
package listenerid

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net"
	"os"
	"sync/atomic"
)

// An ID is a hash of a machine and a listen address. It is empty if nil, and until Set.
type ID struct{ hash atomic.Pointer[string] }

// Set records the address on which this process listens.
func (id *ID) Set(address net.Addr) {
	// Either may be missing. The host also compares the proxy's IP address.
	name, _ := os.Hostname()
	machine, _ := os.ReadFile("/etc/machine-id")
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %s", name, machine, address))
	id.hash.Store(new(hex.EncodeToString(sum[:16])))
}

func (id *ID) String() string {
	if id == nil || id.hash.Load() == nil {
		return ""
	}
	return *id.hash.Load()
}

type contextKey struct{}

// NewContext returns a context that passes id to dona.Dial.
func NewContext(ctx context.Context, id *ID) context.Context {
	return context.WithValue(ctx, contextKey{}, id)
}

// FromContext returns the ID in ctx, or nil.
func FromContext(ctx context.Context) *ID {
	id, _ := ctx.Value(contextKey{}).(*ID)
	return id
}
