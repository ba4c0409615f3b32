// Package storemeter counts store operations, for tests that assert how work scales.
package storemeter

import (
	"context"
	"sync/atomic"

	"github.com/dodona-project/dodona/host/store"
)

// Store wraps a store. A read is one record requested or one index entry returned.
type Store struct {
	store.Store
	Reads       atomic.Int64 // in views
	QueuedReads atomic.Int64 // in updates, where they delay every other write
	Updates     atomic.Int64
}

// View implements store.Store.
func (s *Store) View(ctx context.Context, fn func(store.ReadTx) error) error {
	return s.Store.View(ctx, func(tx store.ReadTx) error { return fn(reader{tx, &s.Reads}) })
}

// Update implements store.Store.
func (s *Store) Update(ctx context.Context, d store.Durability, fn func(store.Tx) error) error {
	s.Updates.Add(1)
	return s.Store.Update(ctx, d, func(tx store.Tx) error { return fn(writer{tx, reader{tx, &s.QueuedReads}}) })
}

// TakeReads returns the number of reads of both kinds and resets it.
func (s *Store) TakeReads() int64 { return s.Reads.Swap(0) + s.QueuedReads.Swap(0) }

type reader struct {
	store.ReadTx
	count *atomic.Int64
}

func (r reader) Get(key string) (store.Record, error) {
	r.count.Add(1)
	return r.ReadTx.Get(key)
}

func (r reader) GetMany(keys ...string) ([]store.Record, error) {
	r.count.Add(int64(len(keys)))
	return r.ReadTx.GetMany(keys...)
}

func (r reader) Scan(index string, from, to uint64, limit int) ([]store.Entry, error) {
	entries, err := r.ReadTx.Scan(index, from, to, limit)
	r.count.Add(int64(len(entries)))
	return entries, err
}

type writer struct {
	store.Tx
	reader reader
}

func (w writer) Get(key string) (store.Record, error)           { return w.reader.Get(key) }
func (w writer) GetMany(keys ...string) ([]store.Record, error) { return w.reader.GetMany(keys...) }
func (w writer) Scan(index string, from, to uint64, limit int) ([]store.Entry, error) {
	return w.reader.Scan(index, from, to, limit)
}
