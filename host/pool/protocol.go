package pool

import (
	"cmp"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/pool/ownership"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/sdk/worker/upstream"
)

// protocolOf returns a proxy's detected protocol, or else the listed one.
func protocolOf(s *statev1.ProxyState) controlplanev1.Proxy_Protocol {
	return cmp.Or(s.ActualProtocol, s.Protocol)
}

func isSOCKS4(s *statev1.ProxyState) bool { return upstream.Proxy{Protocol: protocolOf(s)}.SOCKS4() }

// setProtocol applies the list's protocol to a new or refreshed proxy. A hint never replaces
// a detected protocol, but a proxy that does not work is detected again.
func (l Listed) setProtocol(s *statev1.ProxyState) {
	if !l.Hint {
		s.Protocol, s.ActualProtocol, s.ProtocolHint = l.Protocol, 0, false
	} else if s.State == ownership.New || s.State == ownership.Unhealthy {
		s.ProtocolHint = true
	}
}

// confirmProtocol stores the protocol of a successful check; 0 confirms the hint.
func confirmProtocol(tx store.Tx, s *statev1.ProxyState, detected controlplanev1.Proxy_Protocol) error {
	old := clone(s)
	s.ActualProtocol, s.ProtocolHint = cmp.Or(detected, s.ActualProtocol), false
	if err := saveProxy(tx, old, s); err != nil || s.Owner == "" {
		return err
	}
	return touch(tx, s.Owner)
}

// canUse reports whether the worker supports the proxy's protocol.
func (c *crew) canUse(s *statev1.ProxyState) bool { return c.worker.AcceptSocks4 || !isSOCKS4(s) }
