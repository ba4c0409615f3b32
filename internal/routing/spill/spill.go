// Package spill computes the shares that keep calls in their caller's zone, and that spill over to
// other zones as far as that zone is too small or failing. The strategy same-zone calls it. So does
// the host's planner for the default strategy, with regions as the zones.
package spill

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/dodona-project/dodona/internal/routing/plan"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// Refresh returns when to compute the shares again. That is later for a large service, whose load
// costs more to read.
func Refresh(candidates int) time.Duration {
	return 5*time.Second + time.Duration(candidates)*2*time.Millisecond
}

// Options adjust Plans.
type Options struct {
	MaxUtilization float64 // 0 = 0.8
	MaxSkew        float64 // 0 = 2
	MaxPlans       int
	Wanted         func(caller string) bool // whether a zone's callers get a plan; nil = all do
}

// Plans returns shares for each zone that has callers or endpoints. Variants may be spread over the
// zones differently, so each can get shares of its own.
func Plans(req *pluginv1.CompileRequest, o Options) []*donav1.ZonePlan {
	// Floating-point sums depend on the order, and plans must not.
	candidates := slices.SortedFunc(slices.Values(req.GetCandidates()), func(a, b *pluginv1.Candidate) int { return cmp.Compare(a.Id, b.Id) })
	byVariant := map[string][]*pluginv1.Candidate{} // "" has all
	for _, c := range candidates {
		if regions := req.GetAllowedRegions(); len(regions) == 0 || slices.Contains(regions, c.Region) {
			byVariant[""] = append(byVariant[""], c)
			if c.Variant != "" {
				byVariant[c.Variant] = append(byVariant[c.Variant], c)
			}
		}
	}
	demand := demandShares(req)
	// If there are too many plans, the busiest zones get theirs.
	callers := slices.SortedFunc(maps.Keys(demand), func(a, b string) int { return cmp.Or(cmp.Compare(demand[b], demand[a]), cmp.Compare(a, b)) })
	callers = slices.DeleteFunc(callers, func(caller string) bool { return caller == "" || o.Wanted != nil && !o.Wanted(caller) })
	p := &donav1.Plan{}
	for _, variant := range slices.Sorted(maps.Keys(byVariant)) {
		if variant != "" && len(byVariant[variant]) == len(byVariant[""]) {
			continue
		}
		zones := newZones(o, byVariant[variant], demand)
		for _, caller := range callers {
			if len(p.ZonePlans) >= o.MaxPlans {
				break
			}
			shares := steady(plan.ForZone(req.GetPrevious(), caller, variant).GetGroupWeights(), zones.shares(caller, demand[caller]))
			if !maps.Equal(shares, plan.ForZone(p, caller, variant).GetGroupWeights()) {
				p.ZonePlans = append(p.ZonePlans, &donav1.ZonePlan{Zone: caller, Variant: variant, GroupWeights: shares})
			}
		}
	}
	// Demand changes the order of callers, which alone must not change the plan.
	slices.SortFunc(p.ZonePlans, func(a, b *donav1.ZonePlan) int {
		return cmp.Or(cmp.Compare(a.Zone, b.Zone), cmp.Compare(a.Variant, b.Variant))
	})
	return p.ZonePlans
}

// steady keeps the previous shares unless they give some zone a tenth more than it should
// now get, so that noise in the load does not produce snapshots.
func steady(previous, next map[string]uint32) map[string]uint32 {
	var total uint32
	for zone, share := range previous {
		if next[zone] == 0 || share > next[zone]+next[zone]/10+whole/200 {
			return next
		}
		total += share
	}
	if total < whole/2 { // there are none, or they are another strategy's
		return next
	}
	return previous
}
