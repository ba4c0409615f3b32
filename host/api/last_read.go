package api

import (
	"context"
	"errors"
	"sync"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/limits"
)

// lastRead has one rule of each watched service, as it was read last. It is for when
// the store cannot be read: a host that has a snapshot goes on giving it to whom it
// would have given it then. The zero value is ready.
type lastRead[V any] struct {
	mu    sync.Mutex
	by    map[string]V
	since uint64            // revision of the newest read of all
	noted map[string]uint64 // revisions of the entries noted since the latest read of all began
}

// note keeps what was read at a revision, unless a newer read of all has been made.
func (k *lastRead[V]) note(name string, rule V, revision uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if _, have := k.by[name]; revision < max(k.since, k.noted[name]) || !have && len(k.by) >= limits.Services {
		return
	}
	if k.noted == nil {
		k.noted = map[string]uint64{}
	}
	k.noted[name] = revision
	if k.by == nil {
		k.by = map[string]V{}
	}
	k.by[name] = rule
}

// begin is called before a read of all.
func (k *lastRead[V]) begin() {
	k.mu.Lock()
	defer k.mu.Unlock()
	clear(k.noted)
}

// replace stores the result of a read of all. It keeps the entries that were noted
// meanwhile and are at least as new, and drops the others, which may have changed.
func (k *lastRead[V]) replace(all map[string]V, revision uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for name, noted := range k.noted {
		if noted >= revision {
			all[name] = k.by[name]
		} else {
			delete(k.noted, name)
		}
	}
	k.by, k.since = all, revision
}

func (k *lastRead[V]) get(name string) (rule V, known bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	rule, known = k.by[name]
	return rule, known
}

// read loads a service's rule. While the store is unavailable, it returns the rule that was read
// last, as stale.
func (k *lastRead[V]) read(ctx context.Context, st store.Store, name string, load func(store.ReadTx, string) (V, error)) (rule V, stale bool, err error) {
	var revision uint64
	err = st.View(ctx, func(tx store.ReadTx) (err error) {
		revision = tx.Revision()
		rule, err = load(tx, name)
		return err
	})
	if err == nil {
		k.note(name, rule, revision)
		return rule, false, nil
	}
	storeIsDown := errors.Is(err, store.ErrUnavailable) || errors.Is(err, store.ErrForeign)
	if last, known := k.get(name); known && storeIsDown {
		return last, true, nil
	}
	return rule, false, err
}

// readEach loads one rule of each service, omitting the records that do not parse.
func readEach[V any](tx store.ReadTx, services []string, load func(store.ReadTx, string) (V, error)) map[string]V {
	all := map[string]V{}
	for _, name := range services {
		if rule, err := load(tx, name); err == nil {
			all[name] = rule
		}
	}
	return all
}
