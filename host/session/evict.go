package session

import (
	"context"
	"errors"
	"slices"

	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Evict ends the leases that match as Refused, without waiting for their deadlines. It
// reads every lease, and is meant for those that have no stream left to close.
func (r *Registry) Evict(ctx context.Context, match func(*statev1.Lease) bool) error {
	byScope := map[string][]string{}
	err := r.store.View(ctx, func(tx store.ReadTx) error {
		clear(byScope)
		entries, err := tx.Scan(leaseIndex, 0, store.MaxScore, 0)
		if err != nil {
			return err
		}
		if err := store.Fetch(tx, entries, func(member string) string { return "lease/" + member }); err != nil {
			return err
		}
		for _, e := range entries {
			if n, ok := parseMember(e.Member); ok && n.plane == r.name {
				l, err := loadLease(tx, n)
				if err != nil && !errors.Is(err, store.ErrDamaged) {
					return err
				}
				if l != nil && match(l) {
					byScope[n.scope] = append(byScope[n.scope], n.id)
				}
			}
		}
		return nil
	})
	for scope, all := range byScope {
		for ids := range slices.Chunk(all, endsPerTx) {
			err = errors.Join(err, r.evict(ctx, scope, ids, match))
		}
	}
	return err
}

func (r *Registry) evict(ctx context.Context, scope string, ids []string, match func(*statev1.Lease) bool) error {
	var ended []*statev1.Lease
	err := r.store.Update(ctx, store.Soft, func(tx store.Tx) (err error) {
		if ended, err = r.leases(tx, scope, ids); err != nil {
			return err
		}
		if ended = slices.DeleteFunc(ended, func(l *statev1.Lease) bool { return !match(l) }); len(ended) == 0 {
			return nil
		}
		return r.remove(tx, scope, ended, Refused, nil)
	})
	if err == nil {
		r.metrics.ended.WithLabelValues(string(Refused)).Add(float64(len(ended)))
	}
	return err
}
