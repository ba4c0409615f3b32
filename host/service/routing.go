package service

import (
	"fmt"
	"slices"
	"strings"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/service/flags"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
)

// servingVariants returns the variants of a snapshot that can receive a request.
func servingVariants(c *donav1.ConfigSnapshot) map[string]bool {
	serving := map[string]bool{}
	allowed := c.GetResidency().GetAllowedRegions()
	for _, e := range c.Endpoints {
		if e.LbWeight > 0 && (len(allowed) == 0 || slices.Contains(allowed, e.Region)) {
			serving[e.Variant] = true
		}
	}
	for _, variant := range c.QuarantinedVariants {
		delete(serving, variant)
	}
	return serving
}

// failOver gives all traffic to a standby variant while no variant with weight can
// serve. It runs when the snapshot is built, so that every client, whatever its
// version, receives the new weights together with the last endpoint's removal.
func failOver(c *donav1.ConfigSnapshot) {
	spare := func(w *donav1.VariantWeight) bool { return w.Weight == 0 && (w.Standby || w.BasisPoints > 0) }
	if !slices.ContainsFunc(c.Weights, spare) {
		return
	}
	serving := servingVariants(c)
	target := slices.IndexFunc(c.Weights, func(w *donav1.VariantWeight) bool { return spare(w) && serving[w.Variant] })
	if target < 0 || slices.ContainsFunc(c.Weights, func(w *donav1.VariantWeight) bool { return w.Weight > 0 && serving[w.Variant] }) {
		return
	}
	for _, w := range c.Weights {
		w.Standby = spare(w)
		w.Weight, w.BasisPoints = 0, 0
	}
	c.Weights[target].Weight = 100
}

// Warnings describes routing in the snapshot that is probably unintended.
func (s *Snapshot) Warnings(stats []*donav1.VariantStats) (warnings []string) {
	c := s.Config
	serving := servingVariants(c)
	if allowed := c.GetResidency().GetAllowedRegions(); len(allowed) > 0 && len(serving) == 0 && len(c.Endpoints) > 0 {
		warnings = append(warnings, "no endpoint can serve in the regions that the residency policy allows: "+strings.Join(allowed, ", "))
	}
	for _, w := range c.Weights {
		failing := slices.ContainsFunc(stats, func(v *donav1.VariantStats) bool {
			return v.Variant == w.Variant && v.Requests >= fewCalls && v.Errors > v.Requests/2
		})
		switch {
		case w.Weight > 0 && failing:
			warnings = append(warnings, fmt.Sprintf("variant %s failed most requests in the last minute", w.Variant))
		case w.Weight > 0 && w.Standby:
			warnings = append(warnings, failedOver(w.Variant))
		case w.Weight > 0 && !serving[w.Variant] && !s.worker:
			warnings = append(warnings, fmt.Sprintf("variant %s has weight but no eligible endpoint", w.Variant))
		}
	}
	if s.degraded != "" && !slices.Contains(warnings, s.degraded) {
		warnings = append(warnings, s.degraded)
	}
	return slices.Concat(warnings, s.addressConflicts(), s.regionWarnings(), s.connectionWarnings())
}

// maxListedProblems limits the warnings of one kind about a service's endpoints.
const maxListedProblems = 5

// addressConflicts describes the addresses that are registered in several regions.
func (s *Snapshot) addressConflicts() (warnings []string) {
	first := make(map[string]*donav1.Endpoint, len(s.stored))
	for _, stored := range s.stored {
		e := stored.message
		if e.Region == "" || e.Worker {
			continue
		}
		other := first[e.Address]
		if other == nil {
			first[e.Address] = e
		} else if other.Region != e.Region && len(warnings) < maxListedProblems {
			warnings = append(warnings, fmt.Sprintf(
				"address %s is registered in two regions, as %s in %s and as %s in %s: unless their networks overlap, one of them is wrong",
				e.Address, other.Id, other.Region, e.Id, e.Region))
		}
	}
	return warnings
}

func failedOver(variant string) string {
	return fmt.Sprintf("traffic has failed over to %s because no variant with weight has an eligible endpoint", variant)
}

// EligibleRegions lists the regions in which a variant has an eligible endpoint.
func (p *Plane) EligibleRegions(tx store.ReadTx, service, variant string) (regions []string, err error) {
	policy, err := p.Policy(tx, service)
	if err != nil {
		return nil, err
	}
	var head statev1.ServiceHead
	_, err = stored.Load(tx, headKey(service), &head)
	allowed := policy.GetResidency().GetAllowedRegions()
	for _, c := range head.Cells {
		if c.Variant == variant && c.Live > 0 && c.Region != "" && (len(allowed) == 0 || slices.Contains(allowed, c.Region)) {
			regions = append(regions, c.Region)
		}
	}
	return regions, err
}

// FlagsRoutingTo lists the enabled routing flags that can select a variant.
func (p *Plane) FlagsRoutingTo(tx store.ReadTx, service, variant string) (keys []string, err error) {
	all, err := flags.Rules(tx, service)
	for _, f := range all {
		if flagrule.Routes(f) && slices.Contains(flagrule.Selects(f), variant) {
			keys = append(keys, f.Flag)
		}
	}
	return keys, err
}
