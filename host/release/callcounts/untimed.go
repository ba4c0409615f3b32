package callcounts

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Callers that prefer their region never use stable next to a canary in another one, so their canary
// calls have no counterpart. Leaving those out would let a failing canary pass. Instead, such calls are
// compared without their latency, which includes the distance.

// minLocalShare is the share of all calls that callers next to both variants must send, for their calls
// alone to show the canary's faults.
const minLocalShare = 0.1

// comparesUntimed reports whether a call without a counterpart is compared in all but its latency.
func (p pairing) comparesUntimed(call *donav1.CallOutcome) bool {
	if !p.inBoundary(append([]string{p.variant}, p.earlier...)...) {
		return true
	}
	if !p.Local {
		return false
	}
	caller := p.Callers[call]
	var local, all uint64
	for region, n := range p.CallerCalls {
		all += n
		if p.runsBoth(region) {
			local += n
		}
	}
	if float64(local) >= minLocalShare*float64(all) {
		return false
	}
	// Without its preference, the caller would have reached both variants in one region.
	return slices.ContainsFunc(p.Cells, func(c *statev1.Cell) bool { return p.reaches(caller, c.Region) && p.runsBoth(c.Region) })
}

func (p pairing) runsBoth(region string) bool {
	runs := func(variants ...string) bool {
		return slices.ContainsFunc(p.Cells, func(c *statev1.Cell) bool {
			return c.Live > 0 && c.Region == region && slices.Contains(variants, c.Variant)
		})
	}
	return runs(p.variant) && runs(p.earlier...)
}

// isDistant reports whether a call is known to have left its caller's region.
func (p *Placement) isDistant(call *donav1.CallOutcome) bool {
	region, located := p.Endpoints[call.GetEndpointId()]
	return located && region != p.Callers[call].Region
}

// untimed returns the calls of an outcome that are not in part, without their latency, or nil if there
// are none. An abandoned call keeps the time for which its caller waited.
func untimed(call, part *donav1.CallOutcome, abandoned bool) *donav1.CallOutcome {
	rest := proto.CloneOf(call)
	rest.Sample = call.Sample // which identifies the call's note
	if part != nil {
		if countOf(part) >= countOf(call) {
			return nil
		}
		rest.Count = uint32(countOf(call) - countOf(part))
	}
	if !abandoned && call.Code != classify.Abandoned {
		rest.LatencyUs, rest.LatenciesUs, rest.LatencyCounts = 0, nil, nil
	}
	return rest
}
