package session

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
)

const (
	batchFrom     = 256 // streams; with fewer, waiting would rarely find a second heartbeat
	maxBatch      = 256
	maxBatchDelay = 125 * time.Millisecond
	batchTimeout  = 2 * time.Second
)

// renewals is a batch of heartbeats that share one transaction. Besides saving commits,
// this keeps the store's deep call stack off the goroutines of idle streams.
type renewals struct {
	all  []*renewal
	done chan struct{} // closed when each has its result
}

type batcher struct {
	mu   sync.Mutex
	open *renewals
}

func (r *Registry) busy() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.streams) >= batchFrom
}

func (r *Registry) enqueue(one *renewal) *renewals {
	b := &r.batcher
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.open == nil || len(b.open.all) == maxBatch {
		batch := &renewals{done: make(chan struct{})}
		b.open = batch
		time.AfterFunc(min(maxBatchDelay, r.rules.Heartbeat/20), func() { r.commit(batch) })
	}
	b.open.all = append(b.open.all, one)
	return b.open
}

func (r *Registry) commit(batch *renewals) {
	r.batcher.mu.Lock()
	if r.batcher.open == batch {
		r.batcher.open = nil
	}
	r.batcher.mu.Unlock()
	all := batch.all
	batch.all = nil // each stream keeps its last batch
	defer close(batch.done)
	latest := r.pollInputs()
	for _, one := range all {
		one.poll = latest
	}
	err := r.applyAll(all)
	var retries sync.WaitGroup
	for _, one := range all {
		if err == nil || errors.Is(err, store.ErrUnavailable) {
			one.finishBatched(err)
		} else { // one endpoint's error must not affect the others
			retries.Go(func() { one.finishBatched(r.applyAll([]*renewal{one})) })
		}
	}
	retries.Wait()
}

func (r *Registry) applyAll(all []*renewal) (err error) {
	defer func() {
		if p := recover(); p != nil {
			r.log.Error("a heartbeat panicked", "panic", p)
			err = fmt.Errorf("session: heartbeat: %v", p)
		}
	}()
	ctx, cancel := context.WithTimeout(context.Background(), batchTimeout)
	defer cancel()
	return r.store.Update(ctx, store.Soft, func(tx store.Tx) (err error) {
		for _, one := range all {
			err = cmp.Or(err, one.apply(tx)) // continue, so that misses share a round trip
		}
		return err
	})
}

func (one *renewal) finishBatched(err error) {
	one.err = one.finish(err)
	if rejected, ok := errors.AsType[*refusal.Error](one.err); ok {
		one.stream.stop(rejected)
	}
}
