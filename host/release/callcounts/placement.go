package callcounts

import (
	"math/rand/v2"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/residency/regions"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// With regions, two variants often run in different regions and serve different callers, so their
// totals differ even if they are identical. A comparison therefore uses a subset in which both have the
// same mix of callers and regions. If a caller sends all of its canary calls to one region, but only a
// third of its stable calls, the subset has that third, and a random third of the canary calls.

// Placement locates the calls of a batch, while regions are defined.
type Placement struct {
	Table       *regions.Table
	Exempt      bool              // no boundary applies to the service
	Local       bool              // its callers prefer their own region
	CallerCalls map[string]uint64 // with Local: the recent calls of the callers in each region
	Cells       []*statev1.Cell   // of the regions that residency allows
	Endpoints   map[string]string // the region of each ID that is known
	Callers     map[*donav1.CallOutcome]Caller

	served *statev1.ServedCalls // nil unless hasChoice
}

// A Caller is the sender of a call.
type Caller struct {
	regions.Place
	PrefersLocal bool // the strategy keeps its calls in its own zone or region if it can
}

// inBoundary reports whether one of the variants has an endpoint inside a boundary.
func (p *Placement) inBoundary(variants ...string) bool {
	return p != nil && !p.Exempt && slices.ContainsFunc(p.Cells, func(c *statev1.Cell) bool {
		return c.Live > 0 && slices.Contains(variants, c.Variant) && p.Table.BoundaryOf(c.Region) != ""
	})
}

func (p *Placement) reaches(caller Caller, region string) bool {
	return p.Exempt || caller.Boundary == "" || p.Table.BoundaryOf(region) == caller.Boundary
}

// spread returns the share of a caller's calls to some variants that each region gets.
func (p *Placement) spread(caller Caller, variants ...string) map[string]float64 {
	shares, total := map[string]float64{}, 0.0
	for _, c := range p.Cells {
		if p.reaches(caller, c.Region) && c.Live > 0 && slices.Contains(variants, c.Variant) {
			shares[c.Region] += float64(c.Live)
			total += float64(c.Live)
		}
	}
	if caller.PrefersLocal && shares[caller.Region] > 0 {
		for region := range shares {
			shares[region] = 0 // unless calls are seen to spill over
		}
		shares[caller.Region] = total
	}
	for region := range shares {
		shares[region] *= predictedCalls / total
		for _, variant := range variants {
			shares[region] += p.servedIn(caller, variant)[region]
		}
	}
	scaleDown(shares, 1)
	return shares
}

// A pairing compares the placement of a new variant with that of earlier ones.
type pairing struct {
	*Placement
	variant string
	earlier []string
	spreads map[Caller][2]map[string]float64
}

func (p *Placement) pair(variant string, earlier ...string) pairing {
	return pairing{p, variant, earlier, map[Caller][2]map[string]float64{}}
}

// overlap is the fraction of such calls that has a counterpart on the other side. At 0, the caller
// would not have reached the other side in that region.
func (p pairing) overlap(call *donav1.CallOutcome) float64 {
	caller := p.Callers[call]
	spreads, known := p.spreads[caller]
	if !known {
		spreads = [2]map[string]float64{p.spread(caller, p.variant), p.spread(caller, p.earlier...)}
		p.spreads[caller] = spreads
	}
	own, other := spreads[0], spreads[1]
	if call.GetVariant() != p.variant {
		own, other = other, own
	}
	region, located := p.Endpoints[call.GetEndpointId()]
	switch {
	case !located: // a load report, or the endpoint has left
		return min(1, float64(len(other)))
	case other[region] == 0:
		return 0
	case own[region] == 0: // a last resort, or a failover from the caller's zone
		return 1
	}
	return min(1, other[region]/own[region])
}

// divide returns the subset of the calls that can be compared, and the new variant's calls that have
// no counterpart at all.
func (p pairing) divide(calls []*donav1.CallOutcome, abandoned bool) (alike, uncompared []*donav1.CallOutcome) {
	for _, call := range calls {
		isNew := call.GetVariant() == p.variant
		if !isNew && !slices.Contains(p.earlier, call.GetVariant()) {
			continue
		}
		fraction := p.overlap(call)
		part := thinned(call, fraction)
		if part != nil {
			alike = append(alike, part)
		}
		switch {
		case part == call:
		case p.comparesUntimed(call):
			if rest := untimed(call, part, abandoned); rest != nil {
				alike = append(alike, rest)
			}
		case fraction == 0 && isNew:
			uncompared = append(uncompared, call)
		}
	}
	return alike, uncompared
}

// thinned returns a random fraction of the calls in an outcome, or nil if none remains.
func thinned(call *donav1.CallOutcome, fraction float64) *donav1.CallOutcome {
	scale := func(n uint32) uint32 { return uint32(float64(n)*fraction + rand.Float64()) }
	switch {
	case fraction == 0:
		return nil
	case fraction == 1:
		return call
	case call.GetCount() <= 1 && scale(1) == 0:
		return nil
	case call.GetCount() <= 1:
		return call
	}
	part := proto.CloneOf(call)
	part.Count = 0
	for i, n := range part.LatencyCounts {
		part.LatencyCounts[i] = scale(n)
		part.Count += part.LatencyCounts[i]
	}
	if len(part.LatencyCounts) == 0 {
		part.Count = scale(call.Count)
	}
	if part.Count == 0 {
		return nil
	}
	return part
}
