// Package totals keeps the traffic totals of the proxy pool, and the bans and ejections that
// are in effect. It stores sums, never an outcome.
//
// A worker's call returns only after its outcomes are in the store, together with a cursor into
// the worker's queue. So a host's crash loses nothing, and a resent outcome counts once.
// Concurrent calls share one transaction.
package totals

import (
	"context"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/limits"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

const (
	// After a commit, the next one waits pauseFactor times as long as it took, up to maxPause.
	pauseFactor   = 50
	maxPause      = 250 * time.Millisecond
	commitTimeout = 5 * time.Second
)

// Totals is safe for concurrent use.
type Totals struct {
	// HideNames keeps the names of sites and clients out of the store and the metrics. Set it
	// before the first call.
	HideNames bool

	store    store.Store
	proxyKey func(id string) string
	metrics  *metrics
	hurry    chan struct{} // ends a pause

	mu         sync.Mutex
	waiting    *group // nil if no call is waiting
	committing bool   // commitGroups is running

	// Only commitGroups uses these.
	upstreams  upstreamCache
	nextCommit time.Time
}

// group is the calls that share a transaction.
type group struct {
	batches []*controlplanev1.OutcomeBatch
	done    chan struct{}
	err     error
}

// New returns the totals in a store. proxyKey names a proxy's ProxyState. reg may be nil.
func New(st store.Store, proxyKey func(id string) string, reg prometheus.Registerer) *Totals {
	t := &Totals{store: st, proxyKey: proxyKey, metrics: newMetrics(), hurry: make(chan struct{}, 1)}
	if reg != nil {
		reg.MustRegister(t.metrics)
	}
	return t
}

// Count adds the validated batches of one call, and returns when they are stored. After an error,
// the worker must send them again.
func (t *Totals) Count(ctx context.Context, batches []*controlplanev1.OutcomeBatch) error {
	if len(batches) == 0 {
		return nil
	}
	t.mu.Lock()
	if t.waiting == nil {
		t.waiting = &group{done: make(chan struct{})}
	}
	g := t.waiting
	g.batches = append(g.batches, batches...)
	if len(batches) >= limits.OutcomeBatches { // the worker has a backlog
		select {
		case t.hurry <- struct{}{}:
		default:
		}
	}
	if !t.committing {
		t.committing = true
		go t.commitGroups()
	}
	t.mu.Unlock()
	select {
	case <-g.done:
		return g.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// commitGroups runs until no call is waiting.
func (t *Totals) commitGroups() {
	for more := true; more; {
		select {
		case <-time.After(time.Until(t.nextCommit)):
		case <-t.hurry:
		}
		t.mu.Lock()
		g := t.waiting
		t.waiting = nil
		t.mu.Unlock()

		began := time.Now()
		g.err = t.commit(g.batches)
		t.nextCommit = time.Now().Add(min(pauseFactor*time.Since(began), maxPause))

		t.mu.Lock()
		more = t.waiting != nil
		t.committing = more
		t.mu.Unlock()
		close(g.done)
	}
}

func (t *Totals) commit(batches []*controlplanev1.OutcomeBatch) error {
	ctx, cancel := context.WithTimeout(context.Background(), commitTimeout)
	defer cancel()
	if err := t.learnUpstreams(ctx, batches); err != nil {
		return err
	}
	// A transaction delays all others, so sum up first. Usually no outcome was counted before.
	whole := t.sumUp(batches, make([]int, len(batches)))
	var counted *sums
	var dropped uint64
	err := t.store.Update(ctx, store.Soft, func(tx store.Tx) error {
		now := tx.Now()
		if _, err := tx.GetMany(append(shardKeys(whole.changes), cursorsKey, minutes.key(now))...); err != nil {
			return err
		}
		progress, err := advanceCursors(tx, batches)
		if err != nil {
			return err
		}
		counted, dropped = whole, progress.dropped
		if progress.resent {
			counted = t.sumUp(batches, progress.skip)
		}
		if err := applyChanges(tx, counted.changes); err != nil {
			return err
		}
		return addToMinute(tx, counted.period, dropped)
	})
	if err == nil {
		t.metrics.add(counted.period, dropped)
	}
	return err
}
