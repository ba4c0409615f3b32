package records

import (
	"maps"
	"slices"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// This file computes a canary's share of the traffic in a controller's rolling update.
// Snapshots and the status of a rollout both use it. Shares are in basis points.

const (
	fullShare = 10_000
	// maxJoinedSplit leaves stable as many requests through the proxies to compare with.
	maxJoinedSplit = fullShare / 2
)

// RollingUpdate returns the request in which a controller names a variant as its canary, or nil. If
// several controllers do, the first by name applies.
func RollingUpdate(history *statev1.VariantHistory, canary string) *donav1.SyncVariantsRequest {
	for _, source := range slices.Sorted(maps.Keys(history.Updates)) {
		if req := history.Updates[source]; req.Canary.GetName() == canary {
			return req
		}
	}
	return nil
}

// DefaultEvidenceWaitSeconds is the evidence_wait of a service that a controller creates. It lets
// a quiet service's release fit in Helm's default timeout.
const DefaultEvidenceWaitSeconds = 120

// Pods counts the eligible endpoints of both variants, and the proxies that have joined the
// application's load balancer. That balancer spreads requests evenly over Stable and Proxies.
type Pods struct{ Canary, Stable, Proxies int }

// Split returns the share that callers must give the canary in a step. The canary gets at most
// its share of the pods: it cannot grow on demand, and an autoscaler would remove idle stable pods.
func (p Pods) Split(step uint32) uint32 {
	if p.Canary == 0 || p.Stable == 0 {
		return step
	}
	share := min(int(step), max(1, fullShare*p.Canary/(p.Canary+p.Stable)))
	if p.Proxies > 0 {
		share = min(share*(p.Proxies+p.Stable)/p.Proxies, maxJoinedSplit)
	}
	return uint32(share)
}

// Share estimates the canary's share of all requests in a step.
func (p Pods) Share(step uint32) uint32 {
	switch {
	case p.Canary == 0:
		return 0
	case p.Proxies == 0:
		return p.Split(step)
	}
	return uint32(int(p.Split(step)) * p.Proxies / (p.Proxies + p.Stable))
}
