package audit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/protocol/residency"
)

const (
	// sumTime is how long an index or a pass of the retention waits for totals.
	sumTime = 5 * time.Second
	// segmentPatience is how long an unreadable segment is retried. Its gap is permanent, whereas
	// waiting only makes clients read the chain's minutes.
	segmentPatience = 24 * time.Hour

	chainsPerRound = 100 // in one transaction
	// totalBytes ends a range before the end of its day, and limits a transaction.
	totalBytes = 256 << 10
)

// Totals maintains [TotalsChain], which sums what the other chains record about boundaries. A total
// and its chain's cursor are written together, so any number of hosts may sum concurrently.
type Totals struct{ r *Retention }

// Totals returns the totals of the retention's log and archive.
func (r *Retention) Totals() Totals { return Totals{r} }

// hasTotals reports whether a region was ever defined.
func hasTotals(tx store.ReadTx) (bool, error) {
	record, err := tx.Get(regions.Key)
	return record.Exists(), err
}

// Await returns true when there is something to sum, or false when ctx ends.
func (t Totals) Await(ctx context.Context) bool {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	changed := t.r.o.Store.Watch(ctx, regions.Key) // also fires periodically
	for open := true; open; _, open = <-changed {
		if _, needed, _ := t.needed(ctx); needed {
			return true
		}
	}
	return false
}

func (t Totals) needed(ctx context.Context) (now time.Time, needed bool, err error) {
	err = view(ctx, t.r.o.Store, func(tx store.ReadTx) (err error) {
		now = tx.Now()
		needed, err = hasTotals(tx)
		return err
	})
	return now, needed, err
}

// Run sums each day after it has ended, until ctx ends.
func (t Totals) Run(ctx context.Context) error {
	defer t.r.o.Alarm("sum", nil)
	// The first pass abandons no segment, because the other hosts may still be starting.
	for patience := forever; ; patience = segmentPatience {
		err := t.sumEndedDays(ctx, &summing{patience: patience, rests: true})
		if err != nil && ctx.Err() == nil {
			t.r.o.Logger.Warn("cannot write the daily totals; will retry", "error", err)
		}
		t.r.alarm("sum", err)
		if backoff.Sleep(ctx, t.r.o.Every) != nil {
			return nil //nolint:nilerr // a shutdown is not a failure
		}
	}
}

// Sum is one pass of Run, at full speed.
func (t Totals) Sum(ctx context.Context) error {
	return t.sumEndedDays(ctx, &summing{patience: segmentPatience})
}

func (t Totals) sumEndedDays(ctx context.Context, job *summing) error {
	now, _, err := t.needed(ctx)
	if err != nil {
		return err
	}
	job.beforeMS = now.UnixMilli() / residency.DayMS * residency.DayMS
	return t.sum(ctx, job)
}

const forever = time.Duration(1<<63 - 1)

// summing is one pass over the entries that have no total yet.
type summing struct {
	only     string        // a chain; empty for all
	beforeMS int64         // later entries are left for another pass
	deadline time.Time     // zero for none
	patience time.Duration // with unreadable segments
	rests    bool          // as long as it works, which leaves the host at least half of a core

	unfinished bool  // it met its deadline, or another pass
	failed     error // the first error that concerns only one chain
}

func (job *summing) isLate() bool { return !job.deadline.IsZero() && !time.Now().Before(job.deadline) }

// sum advances all chains together, a day at a time. That keeps the totals in the order of their
// days, and a chain can only expire from its beginning.
func (t Totals) sum(ctx context.Context, job *summing) error {
	due, err := t.backlogs(ctx, job)
	for untilMS := int64(0); err == nil && len(due) > 0; { // the first round only finds each chain's next day
		ready := slices.DeleteFunc(slices.Clone(due), func(b *backlog) bool { return b.nextMS > 0 && b.nextMS >= untilMS })
		for some := range slices.Chunk(ready, chainsPerRound) {
			if job.isLate() {
				job.unfinished = true
				return job.failed
			}
			if err := t.sumRound(ctx, job, some, untilMS); err != nil {
				return err
			}
		}
		due = slices.DeleteFunc(due, func(b *backlog) bool { return b.done || b.nextMS >= job.beforeMS })
		untilMS = job.beforeMS
		for _, b := range due {
			untilMS = min(untilMS, (b.nextMS/residency.DayMS+1)*residency.DayMS)
		}
	}
	return cmp.Or(err, job.failed)
}

// sumRound sums the next range of some chains.
func (t Totals) sumRound(ctx context.Context, job *summing, chains []*backlog, untilMS int64) error {
	walks, err := t.openWalks(ctx, chains)
	if err != nil {
		return err
	}
	var batch []*total
	bytes := 0
	for i, b := range chains {
		if job.isLate() {
			break
		}
		began := time.Now()
		next, err := readTotal(ctx, job, b, walks[i], untilMS)
		if storeFailure(err) {
			return err
		}
		if err != nil {
			b.done = true
			job.failed = cmp.Or(job.failed, fmt.Errorf("chain %s: %w", b.chain, err))
		} else if next != nil {
			batch = append(batch, next)
			bytes += next.sums.Bytes()
		}
		if bytes >= totalBytes {
			if err := t.commit(ctx, job, batch); err != nil {
				return err
			}
			batch, bytes = nil, 0
		}
		if job.rests {
			_ = backoff.Sleep(ctx, time.Since(began)) // the next read fails if ctx has ended
		}
	}
	return t.commit(ctx, job, batch)
}

// commit appends totals and moves their cursors. It leaves out those that another pass was first to write.
func (t Totals) commit(ctx context.Context, job *summing, batch []*total) error {
	if len(batch) == 0 {
		return nil
	}
	log := t.r.o.Log
	current := make([]bool, len(batch))
	if err := update(ctx, t.r.o.Store, func(tx store.Tx) (failed error) {
		for i, next := range batch { // continuing after an error lets Redis fetch them in one round trip
			var err error
			current[i], err = next.isCurrent(tx, log)
			failed = cmp.Or(failed, err)
		}
		for i := 0; failed == nil && i < len(batch); i++ {
			if current[i] {
				failed = batch[i].write(tx, log, "host:"+t.r.o.HostID)
			}
		}
		return failed
	}); err != nil {
		return err
	}
	for i, next := range batch {
		b := next.backlog
		if !current[i] {
			b.done, job.unfinished = true, true
		} else if !next.waits {
			b.summed, b.waitingSinceMS = next.LastSeq, 0
			b.done = b.done || b.summed == b.head.Seq
		}
	}
	return nil
}

// storeAttempts lets a pass over thousands of chains survive a timeout of the store.
const storeAttempts = 3

// persistently repeats fn, which must be idempotent, while the store is unavailable.
func persistently(ctx context.Context, fn func() error) error {
	for attempt := 1; ; attempt++ {
		err := fn()
		passing := errors.Is(err, store.ErrUnavailable) || errors.Is(err, store.ErrUnknown) || errors.Is(err, context.DeadlineExceeded)
		if !passing || attempt == storeAttempts || backoff.Sleep(ctx, 100*time.Millisecond) != nil {
			return err
		}
	}
}

func view(ctx context.Context, st store.Store, fn func(store.ReadTx) error) error {
	return persistently(ctx, func() error { return st.View(ctx, fn) })
}

func update(ctx context.Context, st store.Store, fn func(store.Tx) error) error {
	return persistently(ctx, func() error { return st.Update(ctx, store.Hard, fn) })
}
