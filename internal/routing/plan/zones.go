package plan

import (
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// leaveZoneAfter is the number of tried candidates after which a pick prefers other zones.
// Otherwise a large zone that is down would use up all attempts of a request.
const leaveZoneAfter = 2

// ForZone returns the plan by which callers in a zone choose among the endpoints of a
// variant, or nil if p has none for them. An empty variant stands for several variants.
// The result shares its maps with p.
func ForZone(p *donav1.Plan, zone, variant string) *donav1.Plan {
	var match *donav1.ZonePlan
	for _, z := range p.GetZonePlans() {
		if z.GetZone() == zone && (z.GetVariant() == variant || z.GetVariant() == "" && match == nil) {
			match = z
		}
	}
	if match == nil || zone == "" {
		return nil
	}
	return &donav1.Plan{
		Strategy: p.Strategy, Algorithm: p.Algorithm, Hash: p.Hash, Choices: p.Choices, MaxLoadPercent: p.MaxLoadPercent,
		Weights: match.Weights, GroupWeights: match.GroupWeights, GroupTiers: match.GroupTiers,
	}
}

// ByRegion returns a plan whose zone plans are p's region plans, or nil if p has none. To execute
// it, use regions in place of the zones of the caller and the candidates.
func ByRegion(p *donav1.Plan) *donav1.Plan {
	if len(p.GetRegionPlans()) == 0 {
		return nil
	}
	return &donav1.Plan{
		Strategy: p.Strategy, Algorithm: p.Algorithm, Hash: p.Hash, Choices: p.Choices, MaxLoadPercent: p.MaxLoadPercent,
		ZonePlans: p.RegionPlans,
	}
}

// NewForZone is like [New] for a caller in a zone. It picks by the plan that [ForZone]
// returns, and fails over to the other zones by p. If the zone's plan gives no candidate a
// share, p applies alone.
func NewForZone(p *donav1.Plan, zone, variant string, candidates []Candidate, start uint64) (*Picker, error) {
	zoned := ForZone(p, zone, variant)
	if zoned == nil {
		return New(p, candidates, start)
	}
	k, err := New(zoned, candidates, start)
	if err != nil || k.Len() == 0 {
		return New(p, candidates, start)
	}
	remote := shares(p, candidates)
	for i, c := range candidates {
		if c.Group == zone {
			remote[i] = 0
		}
	}
	reduce(remote)
	k.remote = build(p, candidates, remote, start)
	return k, nil
}

// failOver chooses for a caller in a zone when some candidates were tried.
func (k *Picker) failOver(key uint64, tried []string) (index int, load *Load) {
	order := [...]*Picker{k, k.remote}
	if len(tried) >= leaveZoneAfter {
		order = [...]*Picker{k.remote, k}
	}
	for _, tier := range order {
		for ; tier != nil; tier = tier.spill {
			if s := tier.pick(key, tried); s >= 0 {
				return int(tier.slots[s].index), tier.slots[s].load
			}
		}
	}
	return 0, nil
}
