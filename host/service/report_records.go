package service

import (
	"time"

	"github.com/dodona-project/dodona/host/service/flags"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/service/reports"
	"github.com/dodona-project/dodona/host/service/sharing"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// reportRecords implements [reports.Services].
type reportRecords struct{ *Plane }

func (reportRecords) Keys(service string, withSharing bool) []string {
	keys := []string{headKey(service), policyKey(service)}
	if withSharing {
		keys = append(keys, sharing.Keys(service)...)
	}
	return keys
}

func (r reportRecords) Load(tx store.ReadTx, service string) (reports.Service, error) {
	head := new(statev1.ServiceHead)
	version, err := stored.Load(tx, headKey(service), head)
	if version == 0 {
		return reports.Service{}, corruption.Ignore(err)
	}
	record, err := policyRecord(tx, service)
	return reports.Service{Version: version, Head: head, Policy: record.GetPolicy(), Rule: record}, corruption.Ignore(err)
}

func (reportRecords) EndpointKey(service, id string) string { return endpointKey(service, id) }

func (reportRecords) Registration(tx store.ReadTx, service, id string, head uint64) (*statev1.PastRegistration, error) {
	var state statev1.EndpointState
	version, damaged, err := stored.LoadOld(tx, endpointKey(service, id), &state)
	if err != nil || version == 0 || damaged {
		return nil, err
	}
	return registrationOf(&state, registeredAfter(&state, version, head)), nil
}

func (reportRecords) SharedWith(tx store.ReadTx, service, caller string) (bool, error) {
	access, err := sharing.Load(tx, service)
	return err == nil && access.Admits(caller), err
}

func (r reportRecords) NoteReach(tx store.Tx, service string, problems *donav1.RoutingProblems) error {
	changed, err := noteReach(tx, service, problems)
	if err != nil || !changed {
		return err
	}
	return r.touch(tx, service, change{urgent: true})
}

func (reportRecords) StatsKeys(service string, s *reports.Stats) []string {
	keys, listed := []string{headKey(service)}, map[string]bool{"": true}
	for _, c := range s.Calls {
		if !listed[c.EndpointId] {
			listed[c.EndpointId] = true
			keys = append(keys, endpointKey(service, c.EndpointId), callsKey(service, c.EndpointId))
		}
	}
	for flag := range s.Uses {
		keys = append(keys, flags.ExposureKey(service, flag))
	}
	if len(s.Zones)+len(s.Regions) > 0 {
		keys = append(keys, zonesKey(service))
	}
	return keys
}

func (r reportRecords) WriteCalls(tx store.Tx, service string, calls []*donav1.CallOutcome) error {
	if err := noteLastResortCalls(tx, service, calls); err != nil {
		return err
	}
	dropped, err := noteSilentTCPCalls(tx, service, calls)
	if dropped && err == nil {
		err = r.touch(tx, service, change{urgent: true})
	}
	if err != nil {
		return err
	}
	sums := map[string]*Calls{}
	for _, c := range calls {
		sum := sums[c.EndpointId]
		if sum == nil {
			sum = &Calls{}
			sums[c.EndpointId] = sum
		}
		sum.Add(c)
	}
	delete(sums, "")
	for id, sum := range sums {
		if err := r.CountCalls(tx, service, id, *sum); err != nil {
			return err
		}
	}
	return nil
}

func (reportRecords) CallerRegions(tx store.ReadTx, service string) (map[string]uint64, error) {
	_, regions, err := callerZones(tx, service)
	return regions, err
}

func (reportRecords) WriteUsage(tx store.Tx, service string, s *reports.Stats, wall time.Time) error {
	if err := countZones(tx, service, s.Zones, s.Regions); err != nil {
		return err
	}
	return flags.AddExposures(tx, service, s, wall)
}
