package variants

import (
	"cmp"
	"slices"

	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/host/residency/coverage"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// regionCounter is an optional part of a Service.
type regionCounter interface {
	LegalIn(tx store.ReadTx, service, variant, region string) (endpoints int, allowed bool, err error)
}

// addBoundaries adds the boundaries that a promotion or a rollback would empty.
func (m *Manager) addBoundaries(tx store.ReadTx, service string, r *statev1.Rollout, f *verdict.Fleet) error {
	covered, err := coverage.Load(tx, m.Service, service)
	if err != nil || covered == nil {
		return err
	}
	canary, stable := r.GetSpec().GetCanaryVariant(), r.GetSpec().GetStableVariant()
	withdrawn := []string{canary, r.GetFallbackVariant()} // the rollout's end quarantines its fallback
	remaining := append(covered.Routed(withdrawn...), stable)
	f.OnlyCanary = covered.Emptied(covered.Routed(remaining...), remaining)
	// A rolling update cannot grow before its promotion, and its old pods serve until they are replaced.
	if f.Update == nil {
		f.WithoutCanary = covered.Lacking(canary, covered.Routed()...)
	}
	counter, canCount := m.Service.(regionCounter)
	if !canCount {
		return nil
	}
	canaries, _, canaryErr := counter.LegalIn(tx, service, canary, "")
	stables, allowed, stableErr := counter.LegalIn(tx, service, stable, "")
	bothWithoutRegion := allowed && canaries > 0 && stables > 0
	f.SharesRegion = f.SharesRegion || bothWithoutRegion
	err = cmp.Or(canaryErr, stableErr)
	for _, region := range covered.Regions(f.WithoutCanary) {
		n, allowed, countErr := counter.LegalIn(tx, service, stable, region)
		err = cmp.Or(err, countErr)
		if allowed {
			f.StableWithoutCanary += n
		}
	}
	return err
}

// ComparableAddresses is Addresses for a check that compares a variant with another. If regions are defined,
// it omits those that the other lacks. If none would remain, it omits nothing and reports that they are apart.
func (m *Manager) ComparableAddresses(tx store.ReadTx, service, variant, other string) (addresses []string, apart bool, err error) {
	table, err := regions.Load(tx)
	if err != nil {
		return nil, false, err
	}
	if !table.Defined() || m.Fleet == nil {
		addresses, err = m.Addresses(tx, service, variant)
		return addresses, false, err
	}
	endpoints, endpointsErr := m.eligibleEndpoints(tx, service, variant)
	others, err := m.eligibleEndpoints(tx, service, other)
	hasOther := map[string]bool{}
	for _, e := range others {
		hasOther[e.GetEndpoint().GetRegion()] = true
	}
	shared := slices.DeleteFunc(slices.Clone(endpoints), func(e *statev1.EndpointState) bool { return !hasOther[e.GetEndpoint().GetRegion()] })
	if len(shared) > 0 {
		return addressesOf(shared), false, cmp.Or(endpointsErr, err)
	}
	return addressesOf(endpoints), len(endpoints) > 0 && len(others) > 0, cmp.Or(endpointsErr, err)
}

// OnlyIn returns the boundaries that have endpoints of a withdrawn variant, and of none that may serve.
func (m *Manager) OnlyIn(tx store.ReadTx, service, variant string) ([]string, error) {
	covered, err := coverage.Load(tx, m.Service, service)
	return covered.Emptied([]string{variant}, covered.Routed(variant)), err
}

// exception returns a variant that serves some boundaries in place of the one that should have the
// traffic. The variant is empty if there is none.
func (m *Manager) exception(tx store.ReadTx, l *lineup) (variant string, boundaries []string, _ error) {
	covered, err := coverage.Load(tx, m.Service, l.service)
	if err != nil || len(l.serving) == 0 {
		return "", nil, err
	}
	intended := l.serving[0]       // the canary, if it has a share
	if l.eligible[intended] == 0 { // that is an outage, wherever the callers are
		return "", nil, nil
	}
	for _, other := range covered.Routed(intended) {
		if boundaries := covered.Lacking(intended, other); len(boundaries) > 0 {
			return other, boundaries, nil
		}
	}
	return "", nil, nil
}
