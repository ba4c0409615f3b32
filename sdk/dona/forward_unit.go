package dona

import (
	"slices"

	"github.com/dodona-project/dodona/internal/protocol"
	"github.com/dodona-project/dodona/internal/routing/bucket"
)

// WithUnitForwarding sends each call's unit to the service that it calls, in the header
// Dona-Forwarded-Unit. It applies to [Client.Transport], [Client.Ingress] and package donagrpc.
// Attributes and region limits are not sent. See [ServerConfig.UnitFrom] for the receiving side.
func WithUnitForwarding() Option { return func(o *options) { o.forwardsUnit = true } }

func init() {
	bucket.IsForwardedBy = func(client any) bool { return client.(*Client).opts.forwardsUnit }
}

// setUnitHeader replaces or removes the header, because the endpoint trusts this process, and not
// the client whose headers it may have copied. It writes only a change: an earlier attempt of an
// ingress may still be reading the same map.
func (a *attempt) setUnitHeader() {
	h, header := a.hop, a.out.Header
	var want []string
	if h.service.client.opts.forwardsUnit && h.request.Unit != "" {
		want = []string{protocol.EncodeUnit(h.request.Unit)}
	}
	switch {
	case header == nil, slices.Equal(header[protocol.UnitHeader], want):
	case want == nil:
		delete(a.writableHeader(), protocol.UnitHeader)
	default:
		a.writableHeader()[protocol.UnitHeader] = want
	}
}
