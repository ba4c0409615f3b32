package service

import (
	"context"

	"github.com/dodona-project/dodona/host/store"
)

// Within returns a plane whose methods, such as SetPolicy, join a transaction. If one of them
// fails, the transaction must fail.
func (p *Plane) Within(tx store.Tx) *Plane {
	bound := *p
	bound.store = joinedStore{p.store, tx}
	return &bound
}

type joinedStore struct {
	store.Store
	tx store.Tx
}

func (s joinedStore) Update(_ context.Context, _ store.Durability, fn func(store.Tx) error) error {
	return fn(s.tx)
}

func (s joinedStore) View(_ context.Context, fn func(store.ReadTx) error) error { return fn(s.tx) }
