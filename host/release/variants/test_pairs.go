package variants

import (
	"cmp"
	"slices"

	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A TestPair is an eligible endpoint of the canary that has tests, with the endpoints of stable that
// it may call. Those in its own region come first.
type TestPair struct {
	Canary *statev1.EndpointState
	Stable []*statev1.EndpointState
}

// HasTests reports whether any endpoint of a variant, healthy or not, has tests.
func (m *Manager) HasTests(tx store.ReadTx, service, variant string) (bool, error) {
	if m.Fleet == nil {
		return false, nil
	}
	instances, err := m.Fleet.Instances(tx, service, variant)
	return slices.ContainsFunc(instances, (*statev1.EndpointState).GetHasTests), err
}

// TestPairs lists the endpoints that could run the canary's tests.
func (m *Manager) TestPairs(tx store.ReadTx, service, canary, stable string) (pairs []TestPair, _ error) {
	if m.Fleet == nil {
		return nil, nil
	}
	canaries, canaryErr := m.eligibleEndpoints(tx, service, canary)
	stables, stableErr := m.eligibleEndpoints(tx, service, stable)
	policy, policyErr := m.Fleet.Policy(tx, service)
	table, tableErr := regions.Load(tx)
	if err := cmp.Or(canaryErr, stableErr, policyErr, tableErr); err != nil {
		return nil, err
	}
	for _, own := range canaries {
		if !own.HasTests {
			continue
		}
		region := own.Endpoint.GetRegion()
		view := table.Caller(region, regions.IP(own.Endpoint.GetAddress())).View()
		var near, far []*statev1.EndpointState
		for _, other := range stables {
			// No region has the view of an unplaced caller as its boundary.
			switch allowed := view == "" || policy.GetCrossBoundary() || view == table.BoundaryOf(other.Endpoint.GetRegion()); {
			case !allowed:
			case other.Endpoint.GetRegion() == region:
				near = append(near, other)
			default:
				far = append(far, other)
			}
		}
		pairs = append(pairs, TestPair{Canary: own, Stable: slices.Concat(near, far)})
	}
	return pairs, nil
}
