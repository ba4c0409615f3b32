package reports

import (
	"cmp"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/release/callcounts"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// With regions, a rollout has to know where each call came from, and where it was served.

// sent are the calls of one report, with the place of their caller.
type sent struct {
	calls, abandoned []*donav1.CallOutcome
	caller           regions.Place
	hasZone          bool
}

// countCalls passes the calls or the abandoned calls of merged reports to the rollouts.
func (r *Ingester) countCalls(tx store.Tx, service string, s *Stats, abandoned bool, wall time.Time) error {
	batch := callcounts.Batch{Service: service, Calls: s.Calls, Abandoned: abandoned, Received: wall}
	if abandoned {
		batch.Calls = s.abandoned
	}
	switch {
	case r.rollouts != nil && len(s.sent) > 0:
		batch.Locate = func() (*callcounts.Placement, error) { return r.locate(tx, service, s.sent) }
		return r.rollouts.ReportBatch(tx, batch)
	case abandoned:
		return r.rollouts.ReportAbandoned(tx, service, batch.Calls, wall)
	}
	return r.o.Counter.Report(tx, service, batch.Calls, wall)
}

// locate returns nil if no region is defined.
func (r *Ingester) locate(tx store.ReadTx, service string, reports []sent) (*callcounts.Placement, error) {
	table, tableErr := regions.Load(tx)
	s, serviceErr := r.o.Services.Load(tx, service)
	plan, err := r.o.Services.Plan(tx, service)
	if err := cmp.Or(tableErr, serviceErr, err); err != nil || !table.Defined() {
		return nil, err
	}
	p := &callcounts.Placement{Table: table, Endpoints: map[string]string{}, Callers: map[*donav1.CallOutcome]callcounts.Caller{}}
	p.Exempt, p.Local = s.Policy.GetCrossBoundary(), len(plan.GetPlan().GetRegionPlans()) > 0
	if p.Local {
		p.CallerCalls, err = r.o.Services.CallerRegions(tx, service)
		if err != nil {
			return nil, err
		}
	}
	allowed := s.Policy.GetResidency().GetAllowedRegions()
	p.Cells = slices.DeleteFunc(slices.Clone(s.Head.GetCells()), func(c *statev1.Cell) bool {
		return len(allowed) > 0 && !slices.Contains(allowed, c.Region)
	})
	var ids []string
	for _, report := range reports {
		prefersZone := report.hasZone && len(plan.GetPlan().GetZonePlans()) > 0
		prefersRegion := p.Local && table.Get(report.caller.Region) != nil
		caller := callcounts.Caller{Place: report.caller, PrefersLocal: prefersZone || prefersRegion}
		for _, call := range slices.Concat(report.calls, report.abandoned) {
			p.Callers[call] = caller
			if call.EndpointId != "" {
				ids = append(ids, call.EndpointId)
			}
		}
	}
	slices.Sort(ids)
	return p, r.locateEndpoints(tx, service, slices.Compact(ids), p.Endpoints)
}

// locateEndpoints adds the regions of the endpoints that are still registered.
func (r *Ingester) locateEndpoints(tx store.ReadTx, service string, ids []string, regionByID map[string]string) error {
	keys := make([]string, len(ids))
	for i, id := range ids {
		keys[i] = r.o.Services.EndpointKey(service, id)
	}
	if _, err := tx.GetMany(keys...); err != nil {
		return err // prefetch, for one round trip
	}
	for _, id := range ids {
		registration, err := r.o.Services.Registration(tx, service, id, 0)
		if err != nil {
			return err
		}
		if registration != nil {
			regionByID[id] = registration.Region
		}
	}
	return nil
}
