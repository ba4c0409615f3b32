package servicejobs

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/host/service/sharing"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
)

const servicesPerRead = 256

// A follower has what load makes of the sharing and connection rules of each service that it
// selects. It reads only those that have changed. It is not safe for concurrent use.
type follower[T any] struct {
	o        Options
	changes  *store.Changes
	load     func(tx store.ReadTx, service string) (_ T, selected bool, _ error)
	selected map[string]T
}

// tcpServices follows which services are TCP services, and who may call them.
type tcpServices = follower[sharing.Access]

func (o Options) followTCPServices(ctx context.Context) *tcpServices {
	return follow(ctx, o, func(tx store.ReadTx, service string) (sharing.Access, bool, error) {
		access, err := sharing.Load(tx, service)
		return access, access.TCP, err
	})
}

func follow[T any](ctx context.Context, o Options, load func(store.ReadTx, string) (T, bool, error)) *follower[T] {
	changes := store.WatchKeys(ctx, o.Store, sharing.Prefix, func(key string) (string, bool) {
		service, _, _ := strings.Cut(strings.TrimPrefix(key, sharing.Prefix), "/")
		return service, true
	})
	return &follower[T]{o: o, changes: changes, load: load, selected: map[string]T{}}
}

// list returns the services, sorted by name.
func (t *follower[T]) list(ctx context.Context) (all []T, _ error) {
	if err := t.update(ctx); err != nil {
		t.changes.Invalidate()
		return nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(t.selected)) {
		all = append(all, t.selected[name])
	}
	return all, nil
}

func (t *follower[T]) update(ctx context.Context) error {
	names, all := t.changes.Take()
	if all {
		err := t.o.Store.View(ctx, func(tx store.ReadTx) (err error) {
			names, err = t.o.Plane.Services(tx)
			return err
		})
		if err != nil {
			return err
		}
		clear(t.selected)
	}
	for batch := range slices.Chunk(names, servicesPerRead) {
		if err := t.o.Store.View(ctx, func(tx store.ReadTx) error { return t.read(tx, batch) }); err != nil {
			return err
		}
	}
	return nil
}

func (t *follower[T]) read(tx store.ReadTx, names []string) error {
	if _, err := tx.GetMany(sharing.Keys(names...)...); err != nil {
		return err
	}
	for _, name := range names {
		value, selected, err := t.load(tx, name)
		if corruption.Ignore(err) != nil { // dona store check reports a corrupt record
			return err
		}
		if err == nil && selected {
			t.selected[name] = value
		} else {
			delete(t.selected, name)
		}
	}
	return nil
}
