package service

import (
	"cmp"
	"maps"
	"slices"

	"github.com/dodona-project/dodona/host/service/connections"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// hasServed reports whether a service has ever had an eligible endpoint. Earlier releases do not
// maintain never_served, so any endpoint of theirs counts.
func hasServed(head *statev1.ServiceHead) bool {
	return head.LastEndpointMs != 0 && !head.NeverServed || len(liveVariants(head)) > 0
}

// lacksMTLS reports whether the service's rule keeps all traffic from an endpoint.
func (s *Snapshot) lacksMTLS(e *donav1.Endpoint) bool {
	return connections.ForbidsPlaintext(s.connections) && !e.GetMtls() && !e.GetWorker()
}

// unreachable reports whether the plaintext rule keeps the callers of this view from an endpoint.
func (s *Snapshot) unreachable(e *donav1.Endpoint) bool {
	return s.lacksMTLS(e) || s.isPlaintext && e.GetMtls()
}

// plaintextInUse lists the endpoints without mTLS that have traffic in one view, or get it back
// when they are healthy again.
func (s *Snapshot) plaintextInUse() (ids []string) {
	c := cmp.Or(s.watched, s).Config
	candidates := slices.Clone(c.Endpoints)
	serving := servingVariants(s.Config)
	for _, spare := range c.LastResort.GetEndpoints() {
		// A silent endpoint is usually dead, and matters only if its variant has no other.
		if spare.Cause != donav1.LastResortEndpoint_CAUSE_SILENT || len(serving) == 0 {
			candidates = append(candidates, spare.Endpoint)
		}
	}
	variants := variantsWithTraffic(c)
	for _, e := range candidates {
		hasTraffic := len(c.Weights) == 0 || slices.Contains(variants, e.Variant)
		usable := e.LbWeight > 0 && !slices.Contains(c.QuarantinedVariants, e.Variant)
		if hasTraffic && usable && !e.Mtls {
			ids = append(ids, e.Id)
		}
	}
	return ids
}

// variantsWithTraffic lists those that a weight or a flag selects, and both of a running rollout.
func variantsWithTraffic(c *donav1.ConfigSnapshot) []string {
	variants := map[string]bool{}
	for _, w := range c.Weights {
		if w.Weight+w.BasisPoints > 0 || c.Weights[0].UnderAnalysis {
			variants[w.Variant] = true
		}
	}
	for _, f := range c.Flags {
		if !flagrule.Routes(f) {
			continue
		}
		for _, variant := range flagrule.Selects(f) {
			variants[variant] = true
		}
	}
	return slices.Collect(maps.Keys(variants))
}
