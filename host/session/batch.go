package session

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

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
	done chan struct{}
	err  error // set before done is closed
}

type batcher struct {
	mu   sync.Mutex
	open *renewals
}

var errBatchPanic = errors.New("session: a heartbeat in the batch panicked")

// renew stores a heartbeat. On a busy host a routine one waits briefly for others.
func (r *Registry) renew(ctx context.Context, one *renewal, routine bool) error {
	r.mu.Lock()
	busy := len(r.streams) >= batchFrom
	r.mu.Unlock()
	if routine && busy {
		one.mayDefer = true
		// The wait ignores ctx, so that a heartbeat is never applied after its
		// stream's End. The batch has its own deadline.
		batch := r.enqueue(one)
		<-batch.done
		if batch.err == nil || errors.Is(batch.err, store.ErrUnavailable) {
			return batch.err
		}
		// Retry alone: one endpoint's error must not affect the others.
	}
	return r.store.Update(ctx, store.Soft, one.apply)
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
	defer func() {
		if recover() != nil {
			batch.err = errBatchPanic // the retry panics in the caller that caused it
		}
		close(batch.done)
	}()
	ctx, cancel := context.WithTimeout(context.Background(), batchTimeout)
	defer cancel()
	batch.err = r.store.Update(ctx, store.Soft, func(tx store.Tx) (err error) {
		for _, one := range batch.all {
			err = cmp.Or(err, one.apply(tx)) // continue, so that misses share a round trip
		}
		return err
	})
}
