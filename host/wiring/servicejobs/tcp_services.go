package servicejobs

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/host/service/sharing"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
)

const servicesPerRead = 256

// tcpServices follows which services are TCP services, and who may call them. It reads only those
// that have changed. It is not safe for concurrent use.
type tcpServices struct {
	o       Options
	changes *store.Changes
	access  map[string]sharing.Access
}

func (o Options) followTCPServices(ctx context.Context) *tcpServices {
	changes := store.WatchKeys(ctx, o.Store, sharing.Prefix, func(key string) (string, bool) {
		service, _, _ := strings.Cut(strings.TrimPrefix(key, sharing.Prefix), "/")
		return service, true
	})
	return &tcpServices{o: o, changes: changes, access: map[string]sharing.Access{}}
}

// list returns the services, sorted by name.
func (t *tcpServices) list(ctx context.Context) ([]sharing.Access, error) {
	if err := t.update(ctx); err != nil {
		t.changes.Invalidate()
		return nil, err
	}
	return slices.SortedFunc(maps.Values(t.access), func(a, b sharing.Access) int { return cmp.Compare(a.Service, b.Service) }), nil
}

func (t *tcpServices) update(ctx context.Context) error {
	names, all := t.changes.Take()
	if all {
		err := t.o.Store.View(ctx, func(tx store.ReadTx) (err error) {
			names, err = t.o.Plane.Services(tx)
			return err
		})
		if err != nil {
			return err
		}
		clear(t.access)
	}
	for batch := range slices.Chunk(names, servicesPerRead) {
		if err := t.o.Store.View(ctx, func(tx store.ReadTx) error { return t.read(tx, batch) }); err != nil {
			return err
		}
	}
	return nil
}

func (t *tcpServices) read(tx store.ReadTx, names []string) error {
	if _, err := tx.GetMany(sharing.Keys(names...)...); err != nil {
		return err
	}
	for _, name := range names {
		access, err := sharing.Load(tx, name)
		if corruption.Ignore(err) != nil { // dona store check reports a corrupt record
			return err
		}
		if err == nil && access.TCP {
			t.access[name] = access
		} else {
			delete(t.access, name)
		}
	}
	return nil
}
