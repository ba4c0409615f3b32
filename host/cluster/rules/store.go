package rules

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	"github.com/dodona-project/dodona/host/store/replication"
)

// Store returns the store for everything that reads or changes a rule. No transaction sees data
// that lacks a rule of the copy. A durable update stamps the rules that it changes, and saves them
// in the copy before it returns.
func (k *Keeper) Store() store.Store { return keptStore{k.o.Store, k} }

type keptStore struct {
	store.Store
	k *Keeper
}

func (s keptStore) View(ctx context.Context, fn func(store.ReadTx) error) error {
	for {
		compared := s.k.compared.Load()
		err := s.Store.View(ctx, fn)
		if compared == s.k.epoch() || err != nil && isStoreFault(err) {
			return err
		}
		if err := s.k.Sync(ctx); err != nil {
			return err
		}
	}
}

// LogNames lets [store.LogNames] reach the backend.
func (s keptStore) LogNames(ctx context.Context) ([]string, error) {
	return store.LogNames(ctx, s.Store)
}

var errNotCompared = errors.New("the store has not been compared with the copy of the rules")

func (s keptStore) Update(ctx context.Context, d store.Durability, fn func(store.Tx) error) error {
	durable := d == store.Hard || replication.IsFallback(ctx)
	for {
		var changed map[string][]*Rule
		err := s.Store.Update(ctx, d, func(tx store.Tx) (err error) {
			// Without a connection, the store fails the update or runs it again.
			if epoch := s.k.epoch(); epoch != noEpoch && epoch != s.k.compared.Load() {
				return errNotCompared
			}
			if !durable {
				return fn(tx)
			}
			observed := &observedTx{Tx: tx, kinds: s.k.o.Kinds}
			if err := fn(observed); err != nil {
				return err
			}
			changed, err = s.k.stamp(ctx, tx, observed.before)
			return err
		})
		if errors.Is(err, errNotCompared) {
			if err := s.k.Sync(ctx); err != nil {
				return err
			}
			continue
		}
		if err == nil && len(changed) > 0 {
			for key, rules := range changed {
				s.k.o.Copy.Add(key, rules)
			}
			s.k.save(false)
		}
		return err
	}
}

// observedTx remembers what the records with rules were before it wrote them.
type observedTx struct {
	store.Tx
	kinds  Kinds
	before map[string]store.Record
}

func (t *observedTx) Put(key string, value []byte) error {
	if kind, _ := t.kinds.of(key); kind != nil && kind.Lifetime == nil {
		if err := t.remember(key); err != nil {
			return err
		}
	}
	return t.Tx.Put(key, value)
}

func (t *observedTx) Delete(key string) error {
	if kind, _ := t.kinds.of(key); kind != nil {
		if err := t.remember(key); err != nil {
			return err
		}
	}
	return t.Tx.Delete(key)
}

func (t *observedTx) remember(key string) (err error) {
	if _, known := t.before[key]; known {
		return nil
	}
	record, err := t.Get(key)
	if err != nil {
		return err
	}
	if t.before == nil {
		t.before = map[string]store.Record{}
	}
	t.before[key] = record
	return nil
}

// stamp returns all rules of the records in which a transaction has changed one.
func (k *Keeper) stamp(ctx context.Context, tx store.Tx, before map[string]store.Record) (map[string][]*Rule, error) {
	if len(before) == 0 {
		return nil, nil
	}
	keys := k.o.Kinds.withSecond(slices.Sorted(maps.Keys(before)))
	stamps := make([]string, len(keys))
	for i, key := range keys {
		stamps[i] = stampPrefix + key
	}
	if _, err := tx.GetMany(stamps...); err != nil { // in one round trip
		return nil, err
	}
	changed := map[string][]*Rule{}
	for _, key := range keys {
		previous, changes, err := k.changes(tx, key, before[recordKey(key)])
		if err != nil {
			return nil, err
		}
		if len(changes) == 0 {
			continue
		}
		if err := k.checkRefill(ctx, tx, key, previous, changes); err != nil {
			return nil, err
		}
		changed[key] = newest(changes, previous)
		if err := saveStamp(tx, key, changed[key]); err != nil {
			return nil, err
		}
	}
	return changed, nil
}

// changes uses the host's clock, because the store's can be far ahead until the store is restored.
func (k *Keeper) changes(tx store.ReadTx, key string, before store.Record) (previous, changes []*Rule, err error) {
	kind, subject := k.o.Kinds.of(key)
	after, stamp, err := load(tx, key)
	if err != nil {
		return nil, nil, err
	}
	now := time.Now()
	if kind.Lifetime != nil {
		if !before.Exists() || after.Exists() {
			return nil, nil, nil
		}
		return nil, kind.ended(before), nil
	}
	previous, err = kind.inForce(before, stamp)
	if err != nil { // the change replaces a corrupt record
		previous = stamp
	}
	found, err := kind.read(after)
	if err != nil {
		return nil, nil, corruption.Ignore(err)
	}
	var left *Rule
	if kind.Deleted != nil && before.Exists() && !after.Exists() {
		left = kind.Deleted(subject)
	}
	if left != nil {
		found = []*Rule{left}
	}
	for _, name := range names(found, previous) {
		rule, old := find(found, name), find(previous, name)
		if sameValue(rule, old) {
			continue
		}
		latest := max(old.GetChangedMs(), find(k.o.Copy.rules(key), name).GetChangedMs())
		change := newRule(name, rule.GetValue(), max(now.UnixMilli(), latest+1))
		if left != nil {
			change.ExpiresMs = change.ChangedMs + removalKept.Milliseconds()
		} else if kind.Hides && !after.Exists() { // a backup can bring the record back
			change.Value = old.Value
		}
		changes = append(changes, change)
	}
	return previous, changes, nil
}
