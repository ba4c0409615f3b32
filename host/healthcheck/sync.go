package healthcheck

import (
	"context"
	"errors"
	"fmt"
	"maps"

	"github.com/dodona-project/dodona/host/store"
)

// scopeWatcher is a Plane that reports which of its scopes change. Other planes are
// listed on every tick.
type scopeWatcher interface {
	WatchScopes(ctx context.Context) *store.Changes
}

// importer is a Plane that adds targets in bulk. Its tasks are reconciled afterwards.
type importer interface {
	Importing() bool
}

// syncState is what a scope's tasks were last reconciled with.
type syncState struct {
	version uint64
	targets map[string]uint64 // fingerprints by ID
}

// watchPlanes makes sync incremental until ctx ends.
func (b *Broker) watchPlanes(ctx context.Context) {
	b.syncMu.Lock()
	defer b.syncMu.Unlock()
	b.changes = map[string]*store.Changes{}
	for name, plane := range b.o.Planes {
		if w, ok := plane.(scopeWatcher); ok {
			b.changes[name] = w.WatchScopes(ctx)
		}
	}
}

// sync creates tasks for new targets and removes those of targets that are gone. A
// scope with a corrupt record keeps its tasks and does not affect the others.
func (b *Broker) sync(ctx context.Context, all bool) (err error) {
	b.syncMu.Lock()
	defer b.syncMu.Unlock()
	for name, plane := range b.o.Planes {
		if p, ok := plane.(importer); ok && !all && p.Importing() {
			continue
		}
		if failed := b.syncPlane(ctx, name, all); failed != nil {
			b.changes[name].Invalidate()
			err = errors.Join(err, failed)
		}
	}
	b.metrics.scopes.Set(float64(len(b.synced)))
	return err
}

func (b *Broker) syncPlane(ctx context.Context, plane string, all bool) (damage error) {
	changed, relist := b.changes[plane].Take()
	if relist = relist || all; !relist && len(changed) == 0 {
		return nil
	}
	var stale []group
	if err := b.o.Store.View(ctx, func(tx store.ReadTx) (err error) {
		if relist {
			if changed, err = b.listScopes(tx, plane, all); err != nil {
				return err
			}
		}
		stale, damage = nil, nil
		return each(changed, func(scope string) error {
			g := group{plane, scope}
			how, err := b.o.Planes[plane].Scope(tx, scope)
			state, known := b.synced[g]
			switch {
			case errors.Is(err, store.ErrDamaged):
				damage, err = errors.Join(damage, err), nil
			case how.Probe == "" && !known && !relist: // it has never been checked
			case all || how.Probe == "" || how.Version == 0 || how.Version != state.version:
				stale = append(stale, g)
			}
			return err
		})
	}); err != nil {
		return err
	}
	for _, g := range stale {
		if err := b.reconcile(ctx, g, all); errors.Is(err, store.ErrDamaged) {
			damage = errors.Join(damage, fmt.Errorf("tasks of %s: %w", g.member(), err))
		} else if err != nil {
			return fmt.Errorf("tasks of %s: %w", g.member(), err)
		}
	}
	return damage
}

// listScopes returns a plane's scopes that are checked or were reconciled here. With
// orphans it includes those that only still have tasks.
func (b *Broker) listScopes(tx store.ReadTx, plane string, orphans bool) (scopes []string, err error) {
	found := map[group]syncState{}
	maps.Copy(found, b.synced)
	if orphans {
		entries, err := tx.Scan(scopeIndex, 0, store.MaxScore, 0)
		if err != nil {
			return nil, err
		}
		for _, e := range entries {
			if g, ok := parseGroup(e.Member); ok {
				found[g] = syncState{}
			}
		}
	}
	checked, err := b.o.Planes[plane].Scopes(tx)
	for _, scope := range checked {
		found[group{plane, scope}] = syncState{}
	}
	for g := range found {
		if g.plane == plane {
			scopes = append(scopes, g.scope)
		}
	}
	return scopes, err
}
