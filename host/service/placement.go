package service

import (
	"context"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/residency/exposure"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Snapshots check each endpoint's address against the regions themselves. Its record has a copy
// of the result, for the head's counts and for the alarm.

// misplacedIndex lists the excluded endpoints, as SERVICE/ID.
const misplacedIndex = "misplaced"

// loadRegions treats corrupt regions as none, so that endpoints can still register and leave.
// No snapshot is built until the regions are repaired.
func loadRegions(tx store.ReadTx) (*regions.Table, error) {
	table, err := regions.Load(tx)
	return table, corruption.Ignore(err)
}

// registeredAfter returns the version above which snapshots have an endpoint's registration. If
// the record lacks it, it is estimated from the versions of the record and the snapshot.
func registeredAfter(e *statev1.EndpointState, record, current uint64) uint64 {
	if e.AfterVersion != nil {
		return *e.AfterVersion
	}
	return max(min(record, current), 1) - 1
}

func registrationOf(e *statev1.EndpointState, after uint64) *statev1.PastRegistration {
	return &statev1.PastRegistration{Region: e.Endpoint.Region, Address: e.Endpoint.Address, AfterVersion: after}
}

// place completes the record of a registration. was is the one that it replaces, or nil.
func place(tx store.Tx, table *regions.Table, service string, was, next *statev1.EndpointState, after uint64) error {
	next.Misplaced, next.AfterVersion = table.Excludes(next.Endpoint), &after
	if err := exposure.Replace(tx, exposure.Of(service, was), exposure.Of(service, next)); err != nil {
		return err
	}
	stays := was != nil && was.Endpoint.Region == next.Endpoint.Region && was.Endpoint.Address == next.Endpoint.Address
	if stays {
		next.AfterVersion = was.AfterVersion
	} else if was != nil && table != nil {
		if err := regions.Remember(tx, service, was.Endpoint.Id, registrationOf(was, was.GetAfterVersion())); err != nil {
			return err
		}
	}
	if was.GetMisplaced() == next.Misplaced {
		return nil
	}
	return listMisplaced(tx, service, next.Endpoint.Id, next.Misplaced)
}

// unplace remembers where an endpoint was that is leaving. version is that of its record.
func unplace(tx store.Tx, service string, old *statev1.EndpointState, version uint64) error {
	if err := exposure.Replace(tx, exposure.Of(service, old), exposure.Exposure{}); err != nil {
		return err
	}
	table, err := loadRegions(tx)
	if err != nil || table == nil {
		return err
	}
	if old.Misplaced {
		if err := listMisplaced(tx, service, old.Endpoint.Id, false); err != nil {
			return err
		}
	}
	return regions.Remember(tx, service, old.Endpoint.Id, registrationOf(old, registeredAfter(old, version, version)))
}

func listMisplaced(tx store.Tx, service, id string, misplaced bool) error {
	if misplaced {
		return tx.IndexPut(misplacedIndex, service+"/"+id, 0)
	}
	return tx.IndexDelete(misplacedIndex, service+"/"+id)
}

// Misplaced returns an alarm for each of up to limit endpoints that get no traffic because of their
// addresses.
func (p *Plane) Misplaced(tx store.ReadTx, limit int) (alarms []alarm.Alarm, err error) {
	table, err := loadRegions(tx)
	if err != nil || !table.HasNetworks() {
		return nil, err
	}
	entries, err := tx.Scan(misplacedIndex, 0, 0, limit)
	if err != nil {
		return nil, err
	}
	key := func(member string) string {
		service, id, _ := strings.Cut(member, "/")
		return endpointKey(service, id)
	}
	if err := store.Fetch(tx, entries, key); err != nil {
		return nil, err
	}
	for _, entry := range entries {
		var state statev1.EndpointState
		if _, err := stored.LoadDerived(tx, key(entry.Member), &state); err != nil {
			return nil, err
		}
		if reason := table.Exclusion(state.Endpoint); reason != "" {
			service, _, _ := strings.Cut(entry.Member, "/")
			alarms = append(alarms, alarm.Alarm{ID: entry.Member, Service: service, Text: "service " + service + ": " + reason})
		}
	}
	return alarms, nil
}

// PlaceEndpoints updates the records of every service after a change of the regions. It can be
// repeated, also by several hosts at the same time.
func (p *Plane) PlaceEndpoints(ctx context.Context) error {
	var services []string
	if err := p.store.View(ctx, func(tx store.ReadTx) (err error) {
		services, err = indexMembers(tx, servicesIndex)
		return err
	}); err != nil {
		return err
	}
	for _, service := range services {
		if err := corruption.Ignore(p.placeService(ctx, service)); err != nil {
			return err
		}
		if err := corruption.Ignore(p.Connections.PlacePrimaries(ctx, p.store, service)); err != nil {
			return err
		}
	}
	return nil
}

func (p *Plane) placeService(ctx context.Context, service string) error {
	const endpointsPerTx = 64
	var outdated []string
	if err := p.store.View(ctx, func(tx store.ReadTx) error {
		table, err := regions.Load(tx)
		if err != nil {
			return err
		}
		endpoints, err := p.endpointStates(tx, service)
		outdated = nil
		for _, e := range endpoints {
			if e.message.Misplaced != table.Excludes(e.message.Endpoint) {
				outdated = append(outdated, e.id)
			}
		}
		return err
	}); err != nil {
		return err
	}
	for ids := range slices.Chunk(outdated, endpointsPerTx) {
		if err := p.store.Update(ctx, store.Soft, func(tx store.Tx) error { return p.placeAgain(tx, service, ids) }); err != nil {
			return err
		}
	}
	return nil
}

func (p *Plane) placeAgain(tx store.Tx, service string, ids []string) error {
	table, err := regions.Load(tx)
	if err != nil {
		return err
	}
	for _, id := range ids {
		var from statev1.EndpointState
		version, damaged, err := stored.LoadOld(tx, endpointKey(service, id), &from)
		if err != nil {
			return err
		}
		if version == 0 || damaged || from.Misplaced == table.Excludes(from.Endpoint) {
			continue
		}
		to := proto.CloneOf(&from)
		to.Misplaced = !from.Misplaced
		if err := store.Save(tx, endpointKey(service, id), to); err != nil {
			return err
		}
		if err := listMisplaced(tx, service, id, to.Misplaced); err != nil {
			return err
		}
		if err := p.touch(tx, service, endpointChange(&from, to)); err != nil {
			return err
		}
	}
	return nil
}
