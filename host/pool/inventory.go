package pool

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"unique"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/store"
)

// inventoryBatch limits the records per read, so that a large pool never blocks Redis.
const inventoryBatch = 1_000

// inventory mirrors the proxy records for allocation, planning and counting. While the
// pool runs it rereads only changed records. It can lag behind other hosts, so every
// transaction validates the records that it changes.
type inventory struct {
	store        store.Store
	stateChanged func(old, next *statev1.ProxyState) // may be nil

	lock chan struct{} // guards the fields below; waiting for it can be cancelled

	changes   *store.Changes  // nil unless the pool runs
	pending   map[string]bool // IDs to read
	byID      map[string]mirrored
	upstreams stock
}

type mirrored struct {
	version uint64
	state   *statev1.ProxyState // nil if deleted
}

// stock lists each upstream's proxies by expiry and ID. It is immutable.
type stock map[string][]*statev1.ProxyState

func newInventory(st store.Store) *inventory {
	return &inventory{store: st, lock: make(chan struct{}, 1), pending: map[string]bool{}, byID: map[string]mirrored{}, upstreams: stock{}}
}

// watch makes reads incremental until ctx ends.
func (v *inventory) watch(ctx context.Context) {
	v.lock <- struct{}{}
	defer func() { <-v.lock }()
	v.changes = store.WatchKeys(ctx, v.store, proxyPrefix, func(key string) (string, bool) { return key[len(proxyPrefix):], true })
}

// read returns all proxies, including every write that this host has completed.
func (v *inventory) read(ctx context.Context) (stock, error) {
	select {
	case v.lock <- struct{}{}:
		defer func() { <-v.lock }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	ids, all := v.changes.Take()
	for _, id := range ids {
		v.pending[id] = true
	}
	if all {
		if err := v.relist(ctx); err != nil {
			v.changes.Invalidate()
			return nil, err
		}
	}
	updates := map[string]mirrored{}
	var err error
	for ids := range slices.Chunk(slices.Sorted(maps.Keys(v.pending)), inventoryBatch) {
		if err = v.fetch(ctx, ids, updates); err != nil {
			break // the rest stays pending
		}
	}
	v.apply(updates)
	if err != nil {
		return nil, err
	}
	v.pending = map[string]bool{} // releases the memory of a relist
	return v.upstreams, nil
}

// relist marks every stored or mirrored proxy as pending.
func (v *inventory) relist(ctx context.Context) error {
	for id := range v.byID {
		v.pending[id] = true
	}
	var names []string
	if err := v.store.View(ctx, func(tx store.ReadTx) (err error) {
		names, err = upstreamNames(tx, nil)
		return err
	}); err != nil {
		return err
	}
	for _, name := range names {
		if err := v.store.View(ctx, func(tx store.ReadTx) error {
			entries, err := tx.Scan(proxiesIndex(name), 0, store.MaxScore, 0)
			for _, e := range entries {
				v.pending[e.Member] = true
			}
			return err
		}); err != nil {
			return err
		}
	}
	return nil
}

// fetch reads proxies and adds those that differ from the mirror to updates.
func (v *inventory) fetch(ctx context.Context, ids []string, updates map[string]mirrored) error {
	keys := make([]string, len(ids))
	for i, id := range ids {
		keys[i] = proxyKey(id)
	}
	var records []store.Record
	if err := v.store.View(ctx, func(tx store.ReadTx) (err error) {
		records, err = tx.GetMany(keys...)
		return err
	}); err != nil {
		return err
	}
	for i, rec := range records {
		if rec.Version != v.byID[ids[i]].version {
			next := mirrored{version: rec.Version}
			if rec.Exists() {
				next.state = new(statev1.ProxyState)
				if err := store.Parse(keys[i], rec, next.state); err != nil {
					return err
				}
				// Parsing copies strings that every mirrored proxy would otherwise keep twice.
				next.state.Id, next.state.Upstream = ids[i], unique.Make(next.state.Upstream).Value()
			}
			updates[ids[i]] = next
		}
		delete(v.pending, ids[i])
	}
	return nil
}

// apply replaces the lists of the upstreams that the updates affect.
func (v *inventory) apply(updates map[string]mirrored) {
	if len(updates) == 0 {
		return
	}
	added, removed, affected := stock{}, stock{}, map[string]bool{}
	for id, next := range updates {
		if old := v.byID[id].state; old != nil {
			removed[old.Upstream], affected[old.Upstream] = append(removed[old.Upstream], old), true
			delete(v.byID, id)
			if next.state != nil && v.stateChanged != nil {
				v.stateChanged(old, next.state)
			}
		}
		if s := next.state; s != nil {
			added[s.Upstream], affected[s.Upstream] = append(added[s.Upstream], s), true
			v.byID[id] = next
		}
	}
	v.upstreams = maps.Clone(v.upstreams)
	for name := range affected {
		v.upstreams[name] = splice(v.upstreams[name], removed[name], added[name])
	}
}

// splice returns a copy of a sorted list without the removed proxies and with the added
// ones. It copies the runs between them without reading their proxies.
func splice(list, removed, added []*statev1.ProxyState) []*statev1.ProxyState {
	slices.SortFunc(removed, byExpiry)
	slices.SortFunc(added, byExpiry)
	merged := make([]*statev1.ProxyState, 0, len(list)-len(removed)+len(added))
	copyUpTo := func(s *statev1.ProxyState) {
		if len(list) > 0 && byExpiry(list[0], s) < 0 {
			at, _ := slices.BinarySearchFunc(list, s, byExpiry)
			merged, list = append(merged, list[:at]...), list[at:]
		}
	}
	for len(removed)+len(added) > 0 {
		if len(removed) == 0 || len(added) > 0 && byExpiry(added[0], removed[0]) <= 0 {
			copyUpTo(added[0])
			merged, added = append(merged, added[0]), added[1:]
		} else {
			copyUpTo(removed[0])
			list, removed = list[1:], removed[1:]
		}
	}
	return append(merged, list...)
}

func byExpiry(a, b *statev1.ProxyState) int {
	return cmp.Or(cmp.Compare(a.ExpiresMs, b.ExpiresMs), strings.Compare(a.Id, b.Id))
}
