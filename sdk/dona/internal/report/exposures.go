package report

import (
	"math/bits"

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

// exposureItems returns one item per group if g.counted is set, and otherwise one per unit.
func (g *gather) exposureItems() (items []*donav1.Exposure) {
	groups := map[exposureGroup]*donav1.Exposure{}
	for k, x := range g.exposures {
		var digest []byte
		if !g.counted {
			sum := k.unit.digest()
			digest = sum[:]
		}
		add := func(flag int32, n *exposure, reason donav1.Reason) {
			group := exposureGroup{k.program, flag, reason, n.variant, n.at / 1000}
			if item := groups[group]; item != nil {
				item.Count++
				return
			}
			item := &donav1.Exposure{
				Flag: k.program.Flag(flag), Service: k.program.Service(), Variant: n.variant, Reason: reason,
				UnitDigest: digest, UnixMs: n.at, ConfigVersion: k.program.Version(),
			}
			if g.counted {
				item.Count, groups[group] = 1, item
			}
			items = append(items, item)
		}
		for i := range x.notes {
			n := &x.notes[i]
			for left := n.missed; left != 0; left &= left - 1 {
				add(int32(bits.TrailingZeros64(left)), n, donav1.Reason_REASON_DEFAULT)
			}
			if n.flag >= 0 {
				add(n.flag, n, donav1.Reason(n.reason))
			}
		}
	}
	return items
}

// mergedExposures returns how many exposures of b have no item of their own.
func mergedExposures(b *donav1.StatsBatch) (n uint64) {
	for _, e := range b.Exposures {
		n += uint64(max(e.Count, 1) - 1)
	}
	return n
}
