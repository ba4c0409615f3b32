package store

import (
	"cmp"
	"slices"
)

const (
	// maxBulkPending limits the Bulk updates in flight; more fail with ErrBusy.
	maxBulkPending = 1024
	// maxBulkBatch limits the Bulk updates in one batch, and so how long a Critical
	// update waits for the batch before it.
	maxBulkBatch = 128
	// Every fairTurn-th batch runs in arrival order, so that no priority starves.
	fairTurn = 4
)

// schedule sorts the queued calls into the order in which they run and returns how
// many may join the next batch. Only the leader calls it.
func (e *Engine) schedule(calls []*call) (n int) {
	e.batches++
	fair := e.batches%fairTurn == 0
	slices.SortFunc(calls, func(a, b *call) int {
		if !fair && a.priority != b.priority {
			return cmp.Compare(b.priority, a.priority)
		}
		return cmp.Compare(a.arrival, b.arrival)
	})
	bulk, limit := 0, maxBulkBatch
	if !fair && len(calls) > 0 && calls[0].priority == Critical {
		limit = 0 // a Critical update does not wait for reports to run and sync
	}
	for i, c := range calls {
		if c.priority == Bulk {
			if bulk++; bulk > limit {
				return i
			}
		}
	}
	return len(calls)
}
