package boundaries

import (
	"cmp"
	"maps"
	"slices"

	"github.com/dodona-project/dodona/host/residency/callerledger"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// releases reports whether a caller that moves between two places escapes a boundary that it is
// in, or may be in.
func releases(before, after regions.Place) bool {
	switch {
	case before.View() == "", after.Unplaced:
		return false
	case before.Unplaced: // one with a conflict points into two boundaries, and leaves at least one
		return after.Boundary == "" || before.Source == residency.Conflict
	}
	return after.Boundary != before.Boundary
}

// releasedCallers does not depend on the services that they watch, since they can call others later.
func (p *plan) releasedCallers(clients []callerledger.Connected) (released []*donav1.ReleasedCaller) {
	type group struct{ caller, region, from, to string }
	watchers, proxies := map[group]uint32{}, map[group]uint32{}
	for _, client := range clients {
		before, after := client.Place(p.before), client.Place(p.after)
		if !releases(before, after) {
			continue
		}
		g := group{client.Service, client.Region, before.Boundary, after.Boundary}
		if client.Ingress {
			proxies[g]++
		} else {
			watchers[g]++
		}
	}
	maps.Copy(proxies, watchers) // a proxy that has routed a request is in both
	for g, n := range proxies {
		released = append(released, &donav1.ReleasedCaller{Caller: g.caller, CallerRegion: g.region, PreviousBoundary: g.from, Boundary: g.to, Instances: n})
	}
	slices.SortFunc(released, func(a, b *donav1.ReleasedCaller) int {
		return cmp.Or(cmp.Compare(a.Caller, b.Caller), cmp.Compare(a.CallerRegion, b.CallerRegion),
			cmp.Compare(a.PreviousBoundary, b.PreviousBoundary), cmp.Compare(a.Boundary, b.Boundary))
	})
	return released
}
