package service

import (
	"maps"
	"math"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// maxCallerZones limits the zones counted for a service, because callers choose the names.
// Calls from further zones count like those of callers without a zone.
const maxCallerZones = 64

func zonesKey(service string) string { return "svc/" + service + "/zones" }

// countZones adds calls, by their caller's zone and region, to the service's rolling window.
func countZones(tx store.Tx, service string, zones, regions map[string]uint64) error {
	if len(zones)+len(regions) == 0 {
		return nil
	}
	var record statev1.CallerZones
	if _, err := stored.LoadDerived(tx, zonesKey(service), &record); err != nil {
		return err
	}
	return store.Save(tx, zonesKey(service), &statev1.CallerZones{
		Zones: addCallers(record.Zones, zones, tx.Now()), Regions: addCallers(record.Regions, regions, tx.Now()),
	})
}

func addCallers(stored map[string]*statev1.EndpointCalls, added map[string]uint64, now time.Time) map[string]*statev1.EndpointCalls {
	zones := map[string]*statev1.EndpointCalls{}
	for zone, calls := range stored {
		if recentCalls(calls, now).requests > 0 {
			zones[zone] = calls
		}
	}
	for _, zone := range slices.Sorted(maps.Keys(added)) {
		if zones[zone] == nil && len(zones) < maxCallerZones {
			zones[zone] = new(statev1.EndpointCalls)
		}
		if calls := zones[zone]; calls != nil {
			shift(calls, now)
			calls.Requests[0] = addUpTo(calls.Requests[0], uint32(min(added[zone], math.MaxUint32)))
		}
	}
	return zones
}

// callerZones returns the recent calls to a service by their caller's zone, and by its region.
func callerZones(tx store.ReadTx, service string) (zones, regions map[string]uint64, err error) {
	var record statev1.CallerZones
	_, err = stored.LoadDerived(tx, zonesKey(service), &record)
	return recentCallers(record.Zones, tx.Now()), recentCallers(record.Regions, tx.Now()), err
}

func recentCallers(stored map[string]*statev1.EndpointCalls, now time.Time) (requests map[string]uint64) {
	for zone, calls := range stored {
		if n := recentCalls(calls, now).requests; n > 0 {
			if requests == nil {
				requests = map[string]uint64{}
			}
			requests[zone] = n
		}
	}
	return requests
}
