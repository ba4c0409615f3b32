package callerledger

import (
	"context"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol/residency"
)

const (
	// fullReviewInterval is how often a host reads every caller while a region is defined. The other
	// sweeps read only the absent ones.
	fullReviewInterval = 30 * time.Second
	// recordInterval is how often the gap of a connected caller without an account is recorded. Each
	// part has its own risk.
	recordInterval = time.Minute
	// missingKeptUnused is how long a missing caller is remembered if no region has existed in that time.
	missingKeptUnused = 30 * 24 * time.Hour
)

// A step is what a review has to do about a caller.
type step func(*Book, *caller) error

// review ends, records and merges the callers whose time has come, and raises the alarms.
func (t *Tracker) review(ctx context.Context, hasRegions bool) error {
	isFull := hasRegions && time.Since(t.reviewed) >= fullReviewInterval
	var due, surplus []*caller
	var looser []looserGroup
	if err := t.store.View(ctx, func(tx store.ReadTx) error {
		ledger, absent, err := readForReview(tx, isFull)
		if err != nil {
			return err
		}
		due = slices.DeleteFunc(slices.Clone(ledger.callers), func(c *caller) bool {
			return ledger.nextStep(c) == nil && ledger.absent(c) == absent[c.id]
		})
		surplus = ledger.surplus()
		looser, err = ledger.looserGroups()
		return err
	}); err != nil {
		return err
	}
	t.looser.Store(&looser)
	if isFull {
		t.reviewed = time.Now()
	}
	if err := t.eachCaller(ctx, due, (*Book).reviewCaller); err != nil {
		return err
	}
	return t.eachCaller(ctx, surplus, (*Book).merge)
}

// readForReview also returns the members of absentIndex.
func readForReview(tx store.ReadTx, isFull bool) (ledger *Ledger, absent map[string]bool, err error) {
	entries, err := scanAll(tx, absentIndex)
	if err != nil {
		return nil, nil, err
	}
	absent = make(map[string]bool, len(entries))
	for _, e := range entries {
		absent[e.Member] = true
	}
	index := absentIndex
	if isFull {
		index = openIndex
	}
	ledger, err = readIndex(tx, index)
	return ledger, absent, err
}

// eachCaller reads callers again, and runs do for those that have still not ended.
func (t *Tracker) eachCaller(ctx context.Context, callers []*caller, do step) error {
	for batch := range slices.Chunk(entriesOf(callers), clientsPerTx) {
		if err := t.update(ctx, func(w *writer) error { return w.each(batch, do) }); err != nil {
			return err
		}
	}
	return nil
}

func (b *Book) each(entries []store.Entry, do step) error {
	callers, err := b.loadCallers(entries)
	if err != nil {
		return err
	}
	for _, c := range callers {
		if err := do(b, c); err != nil {
			return err
		}
	}
	return nil
}

func (b *Book) reviewCaller(c *caller) error {
	if next := b.nextStep(c); next != nil {
		return next(b, c)
	}
	return b.index(absentIndex, c.id, b.absent(c), c.StartedMs)
}

// nextStep returns nil if the caller's record can stay as it is.
func (a *assessor) nextStep(c *caller) step {
	left := max(c.LeftMs, c.CreatedMs, c.heardMS())
	isGone := !c.connected() && a.now-left >= moveTime.Milliseconds()
	// A successor gets some time to deliver the caller's saved batches, which may leave no gap.
	isReplaced := isGone && c.successor != nil && a.now-c.successor.CreatedMs >= moveTime.Milliseconds()
	isUnused := isGone && !a.hasRegionsSince(c.sinceMS()) && a.now-left >= missingKeptUnused.Milliseconds()
	// Only a host that keeps no ledger changes a client's sessions and leaves this record as it is.
	returnedElsewhere := c.connected() && c.LeftMs != 0
	hasNoSession := c.presence != nil && !c.connected()
	closedElsewhere := hasNoSession && c.presence.MissingMs == 0 && c.LeftMs == 0
	switch {
	case isReplaced:
		return endAt(residency.Disconnected, c.successor.StartedMs)
	case isUnused, isGone && !c.hasRoutes():
		return endAt(residency.Disconnected, a.now)
	case c.accounted():
	case returnedElsewhere:
		return endAt(residency.Reconnected, a.now)
	case closedElsewhere:
		return endAt(c.reason(), a.now)
	case c.connected() && a.table.Defined() && a.now-c.sinceMS() >= recordInterval.Milliseconds():
		return (*Book).recordPart
	}
	return nil
}

func endAt(reason residency.Reason, atMS int64) step {
	return func(b *Book, c *caller) error { return b.end(c, reason, atMS) }
}

func (b *Book) recordPart(c *caller) error {
	if err := b.recordConnected(c); err != nil {
		return err
	}
	return b.save(c)
}
