package report

import (
	"maps"
	"math/bits"
	"slices"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// exposureGroup identifies the exposures that a host counts together.
type exposureGroup struct {
	program *decide.Program
	flag    int32
	reason  donav1.Reason
	variant string
	second  int64
}

func (k exposureGroup) item(unixMs int64) *donav1.Exposure {
	return &donav1.Exposure{
		Flag: k.program.Flag(k.flag), Service: k.program.Service(), Variant: k.variant, Reason: k.reason,
		UnixMs: unixMs, ConfigVersion: k.program.Version(),
	}
}

// each calls visit for every flag that a unit was exposed to.
func (x *exposed) each(visit func(group exposureGroup, unixMs int64)) {
	p := x.program
	for i := range x.notes {
		n := &x.notes[i]
		for left := n.missed; left != 0; left &= left - 1 {
			visit(exposureGroup{p, int32(bits.TrailingZeros64(left)), donav1.Reason_REASON_DEFAULT, n.variant, n.at / 1000}, n.at)
		}
		if n.flag >= 0 {
			visit(exposureGroup{p, n.flag, donav1.Reason(n.reason), n.variant, n.at / 1000}, n.at)
		}
	}
}

// groupExposures replaces the exposures of individual units with counts.
func (g *gather) groupExposures() {
	for i := range g.exposures.units {
		g.exposures.units[i].each(func(group exposureGroup, unixMs int64) {
			item := g.groups[group]
			if item == nil {
				item = group.item(unixMs)
				g.groups[group] = item
			}
			item.Count++
		})
	}
	g.exposures.clear()
	g.exposed = len(g.groups)
}

// exposureItems returns one item for each group.
func (g *gather) exposureItems() []*donav1.Exposure {
	g.groupExposures()
	return slices.Collect(maps.Values(g.groups))
}

// mergedExposures returns how many exposures of b have no item of their own.
func mergedExposures(b *donav1.StatsBatch) (n uint64) {
	for _, e := range b.Exposures {
		n += uint64(max(e.Count, 1) - 1)
	}
	return n
}
