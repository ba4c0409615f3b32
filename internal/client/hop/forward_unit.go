package hop

import (
	"slices"

	"github.com/dodona-project/dodona/internal/protocol"
)

// setUnitHeader replaces or removes the header, because the endpoint trusts this process, and not
// the client whose headers it may have copied. It writes only a change: an earlier attempt of an
// ingress may still be reading the same map.
func (a *attempt) setUnitHeader() {
	h, header := a.hop, a.out.Header
	var want []string
	if h.Service.Client().ForwardsUnit() && h.Request.Unit != "" {
		want = []string{protocol.EncodeUnit(h.Request.Unit)}
	}
	switch {
	case header == nil, slices.Equal(header[protocol.UnitHeader], want):
	case want == nil:
		delete(a.writableHeader(), protocol.UnitHeader)
	default:
		a.writableHeader()[protocol.UnitHeader] = want
	}
}
