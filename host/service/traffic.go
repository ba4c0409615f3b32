package service

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/healthcheck/lastresort"
	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/routing/plan"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// Traffic returns the split that is in effect. It reads the endpoints only if that may differ from the weights.
func (p *Plane) Traffic(tx store.ReadTx, service string) (*donav1.TrafficSplit, error) {
	if worker, err := isWorker(tx, service); err != nil || worker {
		return &donav1.TrafficSplit{Worker: worker}, err
	}
	weights, _, err := p.Weights(tx, service)
	if err != nil || len(weights.Weights) == 0 {
		return &donav1.TrafficSplit{}, err
	}
	applies, err := p.weightsApply(tx, service, weights)
	if err != nil {
		return nil, err
	}
	if applies {
		split := &donav1.TrafficSplit{}
		for _, w := range weights.Weights {
			split.Shares = append(split.Shares, &donav1.VariantShare{Variant: w.Variant, BasisPoints: basisPointsOf(w)})
		}
		return split, nil
	}
	built, err := p.Build(tx, service, nil)
	if err != nil {
		return nil, err
	}
	return built.Traffic(tx)
}

func basisPointsOf(w *donav1.VariantWeight) uint32 {
	return cmp.Or(w.BasisPoints, w.Weight*units.PerPercent)
}

// weightsApply reports whether each variant with weight can serve, in every boundary that has the service.
func (p *Plane) weightsApply(tx store.ReadTx, service string, weights *statev1.Weights) (bool, error) {
	var head statev1.ServiceHead
	_, headErr := stored.Load(tx, headKey(service), &head)
	policy, policyErr := p.Policy(tx, service)
	quarantine, quarantineErr := p.Quarantined(tx, service)
	planned, planErr := p.Plan(tx, service)
	table, tableErr := loadRegions(tx)
	if err := cmp.Or(headErr, policyErr, quarantineErr, planErr, tableErr); err != nil {
		return false, err
	}
	if weights.Proportional || plan.MayExclude(planned.Plan) {
		return false, nil
	}
	allowed := policy.GetResidency().GetAllowedRegions()
	areas := [][]string{allowed}
	for _, boundary := range table.Boundaries() {
		regions := slices.DeleteFunc(slices.Clone(table.Members(boundary)), func(region string) bool {
			return len(allowed) > 0 && !slices.Contains(allowed, region)
		})
		if slices.ContainsFunc(head.Cells, func(c *statev1.Cell) bool { return slices.Contains(regions, c.Region) }) {
			areas = append(areas, regions)
		}
	}
	for _, w := range weights.Weights {
		_, quarantined := slices.BinarySearchFunc(quarantine.Variants, w.Variant, byVariant)
		lacking := slices.ContainsFunc(areas, func(regions []string) bool { return count(&head, w.Variant, regions) == 0 })
		if basisPointsOf(w) > 0 && (quarantined || lacking) {
			return false, nil
		}
	}
	return true, nil
}

// Traffic returns the split that callers make of a snapshot.
func (s *Snapshot) Traffic(tx store.ReadTx) (*donav1.TrafficSplit, error) {
	if s.worker || len(s.Config.Weights) == 0 {
		return &donav1.TrafficSplit{Worker: s.worker}, nil
	}
	state, err := lastresort.Load(tx, s.Config.Service)
	if err != nil {
		return nil, err
	}
	shares, err := sharesInEffect(s.Config, state, tx.Now())
	if err != nil {
		return nil, err
	}
	split := &donav1.TrafficSplit{Shares: shares}
	for _, boundary := range slices.Sorted(maps.Keys(s.views)) {
		own, err := sharesInEffect(s.views[boundary].Config, state, tx.Now())
		if err != nil {
			return nil, err
		}
		isServed := slices.ContainsFunc(own, func(share *donav1.VariantShare) bool { return share.BasisPoints > 0 })
		if isServed && !slices.EqualFunc(own, shares, func(a, b *donav1.VariantShare) bool { return proto.Equal(a, b) }) {
			split.Boundaries = append(split.Boundaries, &donav1.TrafficSplit_Boundary{Name: boundary, Shares: own})
		}
	}
	return split, nil
}

// sharesInEffect uses the callers' own routing code. They try unhealthy and silent endpoints and
// then fail over, so those count only if a recent call to their variant has succeeded.
func sharesInEffect(c *donav1.ConfigSnapshot, state *statev1.LastResortState, now time.Time) (shares []*donav1.VariantShare, err error) {
	routing := &donav1.ConfigSnapshot{ // without the flags, which can be large
		Service: c.Service, Version: c.Version, Endpoints: c.Endpoints, Weights: c.Weights, Residency: c.Residency,
		Plan: c.Plan, QuarantinedVariants: c.QuarantinedVariants, LastResort: proto.CloneOf(c.LastResort),
	}
	if r := routing.LastResort; r != nil {
		r.Endpoints = slices.DeleteFunc(r.Endpoints, func(e *donav1.LastResortEndpoint) bool {
			return !lastresort.InUse(state, e.Endpoint.Variant, now)
		})
	}
	program, err := decide.Compile(routing, nil)
	if err != nil {
		return nil, err
	}
	fractions := program.Split()
	add := func(variant string) {
		points := uint32(math.Round(fractions[variant] * units.FullShare))
		shares = append(shares, &donav1.VariantShare{Variant: variant, BasisPoints: points})
		delete(fractions, variant)
	}
	for _, w := range c.Weights {
		add(w.Variant)
	}
	for _, variant := range slices.Sorted(maps.Keys(fractions)) {
		add(variant)
	}
	return shares, nil
}
