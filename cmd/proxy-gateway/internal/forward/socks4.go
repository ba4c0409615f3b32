package forward

import (
	"context"
	"errors"
	"net/netip"
	"slices"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"github.com/dodona-project/dodona/sdk/worker/target"
	"github.com/dodona-project/dodona/sdk/worker/upstream"
)

// resolveForSOCKS4 replaces the way's target with an IPv4 address that the policy allows,
// if the target has one. A name that does not resolve here is left for the proxy, which may
// support SOCKS4A. The error is a *target.Refusal.
func (c *client) resolveForSOCKS4(w *way, p upstream.Proxy) error {
	addresses := c.addresses
	if len(addresses) == 0 && w.to.Name != "" && p.Protocol == controlplanev1.Proxy_PROTOCOL_SOCKS4 {
		ctx, cancel := context.WithTimeout(c.ctx, c.s.Limits.Resolve)
		defer cancel()
		var err error
		if addresses, err = c.routing.Policy.Resolve(ctx, w.to, c.s.Direct.Resolver); errors.As(err, new(*target.Refusal)) {
			return err
		}
	}
	if len(addresses) > 0 && !w.to.Addr.Is4() {
		i := slices.IndexFunc(addresses, func(a netip.AddrPort) bool { return a.Addr().Is4() })
		w.to = target.Target{Addr: addresses[max(i, 0)].Addr(), Port: w.to.Port}
	}
	c.ipv6Only = w.to.Addr.Is6()
	return nil
}
