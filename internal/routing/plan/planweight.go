package plan

import (
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// This file reports which endpoints a load-balancing plan leaves without traffic. The SDK
// uses it for its last resort, the host for xDS, warnings and rollouts, and the conformance suite
// to warn about such plans.

// WeightsOf returns an endpoint's weight within its zone, or 0 if the plan gives it no share. It ignores
// the plan's zone plans.
func WeightsOf(p *donav1.Plan, e *donav1.Endpoint) uint32 {
	if zones := p.GetGroupWeights(); len(zones) > 0 && zones[e.GetZone()] == 0 {
		return 0
	}
	if weight, overridden := p.GetWeights()[e.GetId()]; overridden {
		return weight
	}
	return e.GetLbWeight()
}

// MayExclude reports whether the plan can leave an eligible endpoint without a share. It is false
// for the plans of all built-in strategies, so callers use it to skip reading the endpoints.
func MayExclude(p *donav1.Plan) bool {
	for _, weight := range p.GetWeights() {
		if weight == 0 {
			return true
		}
	}
	return len(p.GetGroupWeights()) > 0
}

// Selects reports whether the plan gives an endpoint a share of any caller's requests.
func Selects(p *donav1.Plan, e *donav1.Endpoint) bool {
	if WeightsOf(p, e) > 0 {
		return true
	}
	for _, z := range p.GetZonePlans() {
		if SelectsInZone(p, z.GetZone(), e) {
			return true
		}
	}
	return false
}

// SelectsInZone reports whether the plan for the callers in a zone gives an endpoint a share. It
// is false if they have no plan of their own.
func SelectsInZone(p *donav1.Plan, zone string, e *donav1.Endpoint) bool {
	zoned := ForZone(p, zone, e.GetVariant())
	return zoned != nil && WeightsOf(zoned, e) > 0
}
