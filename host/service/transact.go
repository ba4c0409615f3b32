package service

import (
	"context"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/store"
)

// Transact runs fn as [store.Store.Update] does. The methods of bound, such as SetPolicy,
// join that transaction. If one of them fails, fn must return an error.
func (p *Plane) Transact(ctx context.Context, d store.Durability, fn func(tx store.Tx, bound *Plane) error) error {
	return p.store.Update(ctx, d, func(tx store.Tx) error {
		bound := *p
		bound.store = joinedStore{p.store, tx}
		return fn(tx, &bound)
	})
}

type joinedStore struct {
	store.Store
	tx store.Tx
}

func (s joinedStore) Update(_ context.Context, _ store.Durability, fn func(store.Tx) error) error {
	return fn(s.tx)
}

func (s joinedStore) View(_ context.Context, fn func(store.ReadTx) error) error { return fn(s.tx) }

// Flags returns a service's flags and segments, except corrupt ones.
func (p *Plane) Flags(tx store.ReadTx, service string) ([]*donav1.FlagRule, error) {
	return storedFlags(tx, service)
}

// WriteFlags sets flags and deletes existing ones, in order. The caller validates each
// with CheckFlag, and the references of the final set, since the states in between need
// not be valid.
func (p *Plane) WriteFlags(tx store.Tx, actor string, requests []*donav1.SetFlagRequest) error {
	keys := make([]string, len(requests))
	for i, req := range requests {
		keys[i] = flagKey(req.Rule.Service, req.Rule.Flag)
	}
	if _, err := tx.GetMany(keys...); err != nil {
		return err
	}
	for i, req := range requests {
		var old statev1.FlagState
		_, damaged, err := loadOld(tx, keys[i], &old)
		if err != nil {
			return err
		}
		write := p.putFlag
		if req.Delete {
			write = p.deleteFlag
		}
		if err := write(tx, actor, req.Rule, &old, damaged); err != nil {
			return err
		}
	}
	return nil
}
