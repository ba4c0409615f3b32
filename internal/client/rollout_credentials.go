package client

import (
	"context"
	"net"

	"google.golang.org/grpc/credentials"

	"github.com/dodona-project/dodona/internal/protocol"
	"github.com/dodona-project/dodona/sdk/dona/identity"
)

// rolloutCredentials is mTLS that tells a host when a rollout depends on the client's reports.
// After a host has failed, the client would otherwise wait behind all others that reconnect.
type rolloutCredentials struct {
	credentials.TransportCredentials
	inRollout credentials.TransportCredentials
	client    *Client
}

func newRolloutCredentials(c *Client) rolloutCredentials {
	marked := identity.ClientTLS(c.opts.Identity)
	marked.NextProtos = []string{"h2", protocol.RolloutALPN}
	return rolloutCredentials{c.opts.Credentials, credentials.NewTLS(marked), c}
}

func (r rolloutCredentials) ClientHandshake(ctx context.Context, authority string, conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	if r.client.callsCanary() {
		return r.inRollout.ClientHandshake(ctx, authority, conn)
	}
	return r.TransportCredentials.ClientHandshake(ctx, authority, conn)
}

func (r rolloutCredentials) Clone() credentials.TransportCredentials { return r }

// callsCanary reports whether one of the client's services has a canary under analysis.
func (c *Client) callsCanary() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range c.services {
		if s.guard.Load() != nil {
			return true
		}
	}
	return false
}
