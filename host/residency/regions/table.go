// Package regions stores the cluster's regions, with their boundaries and networks, and places
// callers and endpoints in them. Package service builds each boundary's snapshots from the
// [Table], package reports classifies calls by it, and rollouts ask it what a step would empty.
package regions

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync/atomic"

	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Key is the record that has all regions, so that a change is atomic for every service.
const Key = "regions"

// A Table is one version of the regions. It is immutable, and a nil Table has no regions.
type Table struct {
	record     store.Record
	state      *statev1.Regions
	byName     map[string]*statev1.RegionState
	boundaries map[string][]string // the regions of each, sorted
	byRegion   map[string]string   // the boundary of each region; empty = none
	networks   []network
}

type network struct {
	prefix netip.Prefix
	region string
}

// parsed is the latest table that was loaded. Every report and every snapshot reads the record.
var parsed atomic.Pointer[Table]

// Load reads the regions. It returns nil if none was ever defined, and [store.ErrDamaged] if the
// record is corrupt.
func Load(tx store.ReadTx) (*Table, error) {
	if p, isPreview := tx.(preview); isPreview {
		return p.table, nil
	}
	record, err := tx.Get(Key)
	if err != nil || !record.Exists() {
		return nil, err
	}
	t := parsed.Load()
	if t.Version() == record.Version && bytes.Equal(t.record.Value, record.Value) {
		return t, nil
	}
	state := new(statev1.Regions)
	if err := store.Parse(Key, record, state); err != nil {
		return nil, err
	}
	t, err = newTable(state)
	if err != nil {
		return nil, fmt.Errorf("%w: %s: %w", store.ErrDamaged, Key, err)
	}
	t.record = record
	parsed.Store(t)
	return t, nil
}

func newTable(state *statev1.Regions) (*Table, error) {
	if state.ChangedMs == 0 { // an empty record would open every boundary
		return nil, errors.New("the time of its last change is missing")
	}
	t := &Table{state: state, byName: map[string]*statev1.RegionState{}, boundaries: map[string][]string{}, byRegion: map[string]string{}}
	for _, r := range state.Regions {
		name, boundary := r.Region.GetName(), r.Region.GetBoundary()
		if name == "" {
			return nil, errors.New("a region has no name")
		}
		t.byName[name], t.byRegion[name] = r, boundary
		if boundary != "" {
			t.boundaries[boundary] = append(t.boundaries[boundary], name)
		}
		for _, text := range r.Region.Networks {
			prefix, err := netip.ParsePrefix(text)
			if err != nil {
				return nil, err
			}
			t.networks = append(t.networks, network{prefix, name})
		}
	}
	return t, nil
}

// Version is the revision of the latest change, or 0 if no region was ever defined.
func (t *Table) Version() uint64 {
	if t == nil {
		return 0
	}
	return t.record.Version
}

// Defined reports whether there is any region.
func (t *Table) Defined() bool { return t != nil && len(t.byName) > 0 }

// ChangedMS is the time of the latest change, by the store's clock.
func (t *Table) ChangedMS() int64 {
	if t == nil {
		return 0
	}
	return t.state.ChangedMs
}

// All returns the regions by name. The caller must not modify them.
func (t *Table) All() (all []*donav1.Region) {
	if t == nil {
		return nil
	}
	for _, r := range t.state.Regions {
		all = append(all, r.Region)
	}
	return all
}

// Get returns nil for a region that is not defined.
func (t *Table) Get(name string) *donav1.Region {
	if t == nil {
		return nil
	}
	return t.byName[name].GetRegion()
}

// BoundaryOf is empty for a region that is in no boundary, or is not defined.
func (t *Table) BoundaryOf(region string) string { return t.Get(region).GetBoundary() }

// Boundaries returns their names, sorted.
func (t *Table) Boundaries() []string {
	if t == nil {
		return nil
	}
	return slices.Sorted(maps.Keys(t.boundaries))
}

// ForSnapshot describes the boundaries to the callers with the given [Place.View].
func (t *Table) ForSnapshot(view string) *donav1.Boundaries {
	return &donav1.Boundaries{Caller: view, ByRegion: t.byRegion, Unplaced: view == UnplacedView}
}

// HasNetworks reports whether any region has a network.
func (t *Table) HasNetworks() bool { return t != nil && len(t.networks) > 0 }

// Members returns the regions of a boundary, sorted. The caller must not modify them.
func (t *Table) Members(boundary string) []string {
	if t == nil {
		return nil
	}
	return t.boundaries[boundary]
}

// Emptied returns the boundaries whose callers would have no endpoint if a service's traffic moved
// from endpoints in the regions from to endpoints in the regions to.
func (t *Table) Emptied(policy *donav1.ServicePolicy, from, to []string) (boundaries []string) {
	if policy.GetCrossBoundary() {
		return nil
	}
	for _, boundary := range t.Boundaries() {
		inside := func(region string) bool { return t.BoundaryOf(region) == boundary }
		if slices.ContainsFunc(from, inside) && !slices.ContainsFunc(to, inside) {
			boundaries = append(boundaries, boundary)
		}
	}
	return boundaries
}
