package service

import (
	"maps"
	"math"
	"slices"

	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// maxCallerZones limits the zones counted for a service, because callers choose the names.
// Calls from further zones count like those of callers without a zone.
const maxCallerZones = 64

func zonesKey(service string) string { return "svc/" + service + "/zones" }

// countZones adds calls, by their caller's zone, to the service's rolling window.
func countZones(tx store.Tx, service string, z map[string]uint64) error {
	if len(z) == 0 {
		return nil
	}
	var record statev1.CallerZones
	if _, err := loadDerived(tx, zonesKey(service), &record); err != nil {
		return err
	}
	zones := map[string]*statev1.EndpointCalls{}
	for zone, calls := range record.Zones {
		if recentCalls(calls, tx.Now()).requests > 0 {
			zones[zone] = calls
		}
	}
	for _, zone := range slices.Sorted(maps.Keys(z)) {
		if zones[zone] == nil && len(zones) < maxCallerZones {
			zones[zone] = new(statev1.EndpointCalls)
		}
		if calls := zones[zone]; calls != nil {
			shift(calls, tx.Now())
			calls.Requests[0] = addUpTo(calls.Requests[0], uint32(min(z[zone], math.MaxUint32)))
		}
	}
	return store.Save(tx, zonesKey(service), &statev1.CallerZones{Zones: zones})
}

// callerZones returns the recent calls to a service by their caller's zone.
func callerZones(tx store.ReadTx, service string) (requests map[string]uint64, err error) {
	var record statev1.CallerZones
	_, err = loadDerived(tx, zonesKey(service), &record)
	for zone, calls := range record.Zones {
		if n := recentCalls(calls, tx.Now()).requests; n > 0 {
			if requests == nil {
				requests = map[string]uint64{}
			}
			requests[zone] = n
		}
	}
	return requests, err
}
