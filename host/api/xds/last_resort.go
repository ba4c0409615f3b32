package xds

import (
	"slices"

	"github.com/dodona-project/dodona/internal/routing/plan"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// resort is one step of the last resort.
type resort struct {
	endpoints []endpoint
	plan      *donav1.Plan // nil = by the endpoints' own weights
}

// addLastResort orders the snapshot's last resort into priorities, and returns the
// weights to route by. A client moves to the next priority only if it cannot connect.
func (c *config) addLastResort(s *donav1.ConfigSnapshot) []*donav1.VariantWeight {
	r, weights := s.GetLastResort(), s.Weights
	if len(r.GetWeights()) > 0 {
		weights = r.Weights
	}
	add := func(endpoints []endpoint) {
		if len(endpoints) > 0 {
			c.resorts = append(c.resorts, resort{endpoints, c.plan})
		}
	}
	spare := func(silent, weighted bool) []endpoint {
		var all []*donav1.Endpoint
		for _, e := range r.GetEndpoints() {
			hasWeight := !c.weighted || slices.ContainsFunc(weights, func(w *donav1.VariantWeight) bool {
				return w.Variant == e.Endpoint.Variant && w.Variant != r.Canary && w.Weight > 0
			})
			if (e.Cause == donav1.LastResortEndpoint_CAUSE_SILENT) == silent && hasWeight == weighted {
				all = append(all, e.Endpoint)
			}
		}
		usable, _, _ := convert(s, c.plan, all)
		return usable
	}
	for _, variant := range r.GetVariants() {
		add(c.eligible[variant])
	}
	if excluded := excludedEndpoints(s, weights); len(excluded) > 0 {
		c.resorts = append(c.resorts, resort{endpoints: excluded})
	}
	silent := spare(true, true)
	add(spare(false, true))
	add(spare(false, false))
	add(silent)
	add(spare(true, false))
	// A silent stable variant keeps its share, or a bad canary would get all traffic.
	if r.GetCanary() != "" && len(silent) > 0 && c.eligible[silent[0].variant] == nil {
		c.eligible[silent[0].variant] = silent
		return weights
	}
	return s.Weights
}

// excludedEndpoints returns the eligible endpoints that have no share in the plan, and may serve
// as a last resort.
func excludedEndpoints(s *donav1.ConfigSnapshot, weights []*donav1.VariantWeight) []endpoint {
	if s.LastResort == nil || !plan.MayExclude(s.Plan) {
		return nil
	}
	variants := slices.Clone(s.LastResort.Variants)
	for _, w := range weights {
		if w.Weight+w.BasisPoints > 0 || w.Standby {
			variants = append(variants, w.Variant)
		}
	}
	usable, _, _ := convert(s, nil, s.Endpoints)
	return slices.DeleteFunc(usable, func(e endpoint) bool {
		permitted := len(weights) == 0 || slices.Contains(variants, e.variant)
		return !permitted || plan.WeightsOf(s.Plan, e.source) > 0
	})
}
