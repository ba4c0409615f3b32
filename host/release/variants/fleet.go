package variants

import (
	"cmp"
	"net"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/planner"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// maxAddresses keeps a variant's addresses within the size of an environment variable.
const maxAddresses = 256

// Addresses lists the eligible endpoints of a variant.
func (m *Manager) Addresses(tx store.ReadTx, service, variant string) (addresses []string, err error) {
	if m.Fleet == nil {
		return nil, nil
	}
	endpoints, err := m.eligibleEndpoints(tx, service, variant)
	return addressesOf(endpoints), err
}

func addressesOf(endpoints []*statev1.EndpointState) (addresses []string) {
	for _, e := range endpoints {
		host, port, splitErr := net.SplitHostPort(e.GetEndpoint().GetAddress())
		if splitErr == nil && len(addresses) < maxAddresses {
			addresses = append(addresses, net.JoinHostPort(host, port)) // only IPv6 keeps its brackets
		}
	}
	return addresses
}

// eligibleEndpoints lists a variant's healthy endpoints in the regions that residency allows.
func (m *Manager) eligibleEndpoints(tx store.ReadTx, service, variant string) ([]*statev1.EndpointState, error) {
	policy, policyErr := m.Fleet.Policy(tx, service)
	endpoints, err := m.Fleet.Instances(tx, service, variant)
	regions := policy.GetResidency().GetAllowedRegions()
	endpoints = slices.DeleteFunc(endpoints, func(e *statev1.EndpointState) bool {
		allowed := len(regions) == 0 || slices.Contains(regions, e.GetEndpoint().GetRegion())
		excluded := e.GetOut() || e.GetMisplaced() || e.GetLacksMtls()
		return e.GetDraining() || excluded || !allowed
	})
	return endpoints, cmp.Or(policyErr, err)
}

// LoadFleet reads the availability of a rollout's variants.
func (m *Manager) LoadFleet(tx store.ReadTx, service string, r *statev1.Rollout, p verdict.Plan) (f verdict.Fleet, err error) {
	f.Heartbeat = m.Heartbeat
	f.StableEndpoints, err = m.Service.LegalEndpoints(tx, service, p.Stable)
	f.StableDown = f.StableEndpoints == 0
	if err != nil || m.Fleet == nil {
		return f, err
	}
	if m.Records != nil {
		history, err := m.Records.VariantHistory(tx, service)
		if err != nil {
			return f, err
		}
		f.Update = records.RollingUpdate(history, p.Canary)
		f.InheritedWait = f.Update != nil && m.inheritsWait(r.GetSpec(), f.Update.GetControl().GetSettings())
	}
	if r.GetSpec().GetWorker() {
		if f.NewError, err = newCanaryError(tx, service, r); err != nil {
			return f, err
		}
	}
	if services, hasPlans := m.Service.(planner.Services); hasPlans {
		f.CanaryExcluded, err = planner.LoadExclusion(tx, services, service, p.Canary)
		if err != nil {
			return f, err
		}
	}
	_, stableInUse, stableErr := m.unlisted(tx, service, p.Stable)
	canarySilent, canaryInUse, err := m.unlisted(tx, service, p.Canary)
	policy, policyErr := m.Fleet.Policy(tx, service)
	if err := cmp.Or(stableErr, err, policyErr); err != nil {
		return f, err
	}
	f.StableEndpoints += stableInUse
	f.CanaryInUse = canaryInUse > 0
	f.CanarySilent = canarySilent > 0 && !policy.GetLastResortDisabled()
	if f.StableDown {
		f.StandIn, err = m.standIn(tx, service, p.Canary)
	}
	stableRegions, stableErr := m.Fleet.EligibleRegions(tx, service, p.Stable)
	canaryRegions, canaryErr := m.Fleet.EligibleRegions(tx, service, p.Canary)
	log, logErr := m.Fleet.Crashes(tx, service)
	table, tableErr := regions.Load(tx)
	if err := cmp.Or(err, stableErr, canaryErr, logErr, tableErr); err != nil {
		return f, err
	}
	f.HasRegions = table.Defined()
	f.OutsideBoundaries = len(table.Emptied(policy, slices.Concat(canaryRegions, stableRegions), nil)) == 0
	f.SharesRegion = slices.ContainsFunc(canaryRegions, func(region string) bool { return slices.Contains(stableRegions, region) })
	f.LostRegions = slices.DeleteFunc(canaryRegions, func(region string) bool {
		return slices.Contains(stableRegions, region) || !slices.Contains(r.GetStableRegions(), region)
	})
	f.AddCrashes(log, p, r, tx.Now())
	f.WithoutMTLS, err = m.callersWithoutMTLS(tx, service, r)
	if err != nil {
		return f, err
	}
	err = m.addBoundaries(tx, service, r, &f)
	return f, err
}

// inheritsWait reports whether a rolling update's evidence_wait is the default of a controller's
// service, which the workload's settings have left alone.
func (m *Manager) inheritsWait(spec *donav1.StartRolloutRequest, settings string) bool {
	if spec.GetEvidenceWaitSeconds() != records.DefaultEvidenceWaitSeconds {
		return false
	}
	without := proto.CloneOf(spec)
	without.EvidenceWaitSeconds = 0
	if reader, canRead := m.Service.(settingsReader); canRead && settings != "" {
		_ = reader.OverrideTemplate(without, settings) // rejected settings set nothing
	}
	return without.EvidenceWaitSeconds == 0
}
