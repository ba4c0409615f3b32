package hop

import (
	"slices"

	"github.com/dodona-project/dodona/internal/protocol"
)

// setUnitHeader replaces or removes the header, because the endpoint trusts this process, and not
// the client whose headers it may have copied. It writes only a change, which may copy the map.
func (a *attempt) setUnitHeader() {
	h, header := a.hop, a.out.Header
	var want []string
	// An endpoint that advertises mTLS removes the header before the application sees it.
	forwards := h.Service.Client().ForwardsUnit() || a.overMTLS && a.Pick.Endpoint.MTLS
	if forwards && h.Request.Unit != "" {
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
