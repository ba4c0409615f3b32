package client

import (
	"errors"
	"fmt"

	"github.com/dodona-project/dodona/internal/client/fence"
	"github.com/dodona-project/dodona/internal/client/mtls"
)

// TCPGate returns what admits the callers of the client's TCP endpoint.
func (c *Client) TCPGate(endpointID, region string) (*mtls.Gate, *fence.Fence, error) {
	gate, err := c.openGate(true)
	if err != nil {
		return nil, nil, fmt.Errorf("serve mTLS: %w", err)
	}
	own := c.ownFence()
	if own == nil {
		return nil, nil, errors.New("serve mTLS: the client already serves HTTP or gRPC")
	}
	own.Identify(endpointID, region)
	return gate, own, nil
}

// ownFence returns nil unless the client serves a TCP endpoint.
func (c *Client) ownFence() *fence.Fence {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.fence
}

// beatAll makes every registration send a heartbeat now.
func (c *Client) beatAll() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for r := range c.registrations {
		r.beatSoon()
	}
}
