package redis

import (
	"context"
	"errors"
	"time"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/replication"
)

// Update implements store.Store. It has a value receiver, because a Store value has always had this method.
func (s Store) Update(ctx context.Context, d store.Durability, fn func(tx store.Tx) error) error {
	if d == store.Soft && replication.IsFallback(ctx) {
		return s.backend.updateUnreplicated(ctx, fn)
	}
	return s.Engine.Update(ctx, d, fn)
}

// updateUnreplicated makes the best-effort write that replaces a durable one while replicas are
// missing. They may be missing because one of them has been promoted, so it succeeds only if the
// server is still the master afterwards.
func (b *backend) updateUnreplicated(ctx context.Context, fn func(tx store.Tx) error) error {
	origin, err := b.await(ctx, time.Now().Add(b.patience()))
	if err != nil {
		return err
	}
	var revision uint64 // the transaction's own, or the one that it read if it wrote nothing
	var wrote bool
	err = b.engine.Update(ctx, store.Soft, func(tx store.Tx) error {
		observed := &observedTx{Tx: tx}
		err := fn(observed)
		revision, wrote = tx.Revision(), observed.wrote
		if !wrote {
			revision--
		}
		return err
	})
	if err != nil {
		return err
	}
	deadline := time.Now().Add(b.patience())
	for {
		l, err := b.follow(ctx, origin, revision, deadline, 0)
		if errors.Is(err, errLost) {
			return err
		}
		if err != nil {
			return unconfirmed(err)
		}
		if b.checkMaster(l) != nil {
			continue
		}
		if wrote {
			b.losses.expose(l.id, revision)
		}
		return nil
	}
}

// observedTx records whether a transaction writes.
type observedTx struct {
	store.Tx
	wrote bool
}

func (t *observedTx) Put(key string, value []byte) error {
	t.wrote = true
	return t.Tx.Put(key, value)
}

func (t *observedTx) Delete(key string) error {
	t.wrote = true
	return t.Tx.Delete(key)
}

func (t *observedTx) IndexPut(index, member string, score uint64) error {
	t.wrote = true
	return t.Tx.IndexPut(index, member, score)
}

func (t *observedTx) IndexDelete(index, member string) error {
	t.wrote = true
	return t.Tx.IndexDelete(index, member)
}

func (t *observedTx) Append(log string, payload []byte) (uint64, error) {
	t.wrote = true
	return t.Tx.Append(log, payload)
}

func (t *observedTx) Trim(log string, through uint64) error {
	t.wrote = true
	return t.Tx.Trim(log, through)
}
