package audit

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"math"
	"slices"
	"time"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
)

// Pruned is the result of [Retention.Prune].
type Pruned struct {
	Archived, Deleted uint64 // entries
	More              bool   // it stopped at its time limit
}

const (
	pruneTime         = 20 * time.Second
	segmentsPerExpiry = 1000
)

// Prune archives the entries of a chain, or of all chains if it is empty, that are at
// least age old. With remove it also deletes the segments that contain no newer entry,
// after summing them.
func (r *Retention) Prune(ctx context.Context, actor, chain string, age time.Duration, remove bool) (p Pruned, err error) {
	if err := checkChain("service", cmp.Or(chain, HostChain)); err != nil {
		return p, err
	}
	deadline := time.Now().Add(pruneTime)
	now, _, err := r.Totals().needed(ctx)
	if err != nil {
		return p, err
	}
	beforeMS := now.Add(-age).UnixMilli() + 1
	if remove {
		if p.More, err = r.sumBeforeDeleting(ctx, &summing{only: chain, beforeMS: beforeMS, deadline: deadline}); err != nil || p.More {
			return p, err
		}
	}
	chains, _, err := r.measure(ctx)
	if err != nil {
		return p, err
	}
	chains = slices.DeleteFunc(chains, func(c chainSize) bool { return chain != "" && c.name != chain })
	if len(chains) == 0 && chain != "" && !isClusterChain(chain) {
		return p, refusal.New(refusal.NotFound, "service %s has no readable audit chain", chain)
	}
	// Largest first, so that repeated calls get to the chains that this one does not.
	slices.SortStableFunc(chains, func(a, b chainSize) int { return cmp.Compare(b.bytes, a.bytes) })
	var failed error
	for _, c := range chains {
		job := &archiving{chain: c.name, beforeMS: beforeMS, deadline: deadline}
		err := r.archive(ctx, job)
		p.Archived += job.movedEntries
		if remove { // also after a failure: deleting may be what frees the disk
			deleted, expireErr := r.expire(ctx, actor, c.name, job.beforeMS, allEntries)
			if err != nil && !storeFailure(err) && expireErr == nil {
				var discarded uint64
				discarded, err = r.discard(ctx, actor, job)
				deleted += discarded
			}
			p.Deleted, err = p.Deleted+deleted, cmp.Or(err, expireErr)
		}
		if storeFailure(err) {
			return p, err
		}
		failed = cmp.Or(failed, err)
		if p.More = time.Now().After(deadline) && p.Archived+p.Deleted > 0; p.More {
			break
		}
	}
	if failed != nil {
		return p, refusal.New(refusal.Precondition, "archived %d and deleted %d entries, but could not finish: %v", p.Archived, p.Deleted, failed)
	}
	return p, nil
}

// sumBeforeDeleting fails only if another attempt may succeed. An admin must be able to free a full
// disk and to give up corrupt entries, even at the price of a gap.
func (r *Retention) sumBeforeDeleting(ctx context.Context, job *summing) (more bool, err error) {
	err = r.Totals().sum(store.WithPriority(ctx, store.Critical), job)
	if storeFailure(err) && !errors.Is(err, store.ErrFull) {
		return false, err
	}
	if err != nil {
		r.o.Logger.Warn("deleting audit entries that cannot be summed; the daily totals will have a gap", "error", err)
	}
	return job.unfinished && err == nil, nil
}

// An expirable returns the last entry of a chain that may be deleted.
type expirable func(tx store.ReadTx, chain string) (uint64, error)

func allEntries(store.ReadTx, string) (uint64, error) { return math.MaxUint64, nil }

func onlySummed(tx store.ReadTx, chain string) (uint64, error) {
	if needed, err := hasTotals(tx); err != nil || !needed || !isSummed(chain) {
		return math.MaxUint64, err
	}
	cursor, err := loadCursor(tx, chain, math.MaxUint64)
	return cursor.LastSeq, err
}

// discard deletes the entries that a job failed to archive, without writing a file.
func (r *Retention) discard(ctx context.Context, actor string, failed *archiving) (deleted uint64, err error) {
	job := &archiving{chain: failed.chain, beforeMS: failed.beforeMS, deadline: failed.deadline}
	job.discard = func(tx store.Tx) error {
		c, err := r.o.Log.catalog(tx, job.chain)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(c.segments, func(s segment) bool { return !s.uncataloged && s.maxMS >= job.beforeMS }) {
			return errors.New("cannot write a segment, and an earlier one is too recent to delete")
		}
		return r.o.Log.expire(tx, actor, job.chain, c.segments)
	}
	err = r.archive(ctx, job)
	return job.movedEntries, err
}

// expire deletes the leading segments whose entries are all from before beforeMS. Other
// hosts delete their copies when they sync.
func (r *Retention) expire(ctx context.Context, actor, chain string, beforeMS int64, limit expirable) (deleted uint64, err error) {
	for {
		var c catalog
		var through uint64
		if err := r.o.Store.View(ctx, func(tx store.ReadTx) (err error) {
			if through, err = limit(tx, chain); err == nil {
				c, err = r.o.Log.catalog(tx, chain)
			}
			return err
		}); err != nil {
			return deleted, err
		}
		var due []segment
		for i, s := range c.segments[:min(len(c.segments), segmentsPerExpiry)] {
			if s.uncataloged {
				continue // its age is unknown, but it is older than the next segment
			}
			if s.maxMS >= beforeMS || s.last > through {
				break
			}
			due = c.segments[:i+1]
		}
		if len(due) == 0 {
			return deleted, nil
		}
		err = r.o.Store.Update(store.WithPriority(ctx, store.Critical), store.Hard, func(tx store.Tx) error {
			return r.o.Log.expire(tx, actor, chain, due)
		})
		if errors.Is(err, errMoved) {
			continue
		}
		if err != nil {
			return deleted, err
		}
		last := due[len(due)-1].last
		deleted += last - c.expired.Seq()
		if err := r.removeExpired(chain, last); err != nil {
			return deleted, err
		}
	}
}

// Pin keeps the files of segments that expire until release is called, so that a backup
// contains every segment that its copy of the store lists.
func (r *Retention) Pin() (release func()) {
	r.pins.Add(1)
	return func() { r.pins.Add(-1) }
}

func (r *Retention) removeExpired(chain string, through uint64) error {
	if r.pins.Load() > 0 && through > 0 {
		r.resync.Store(true)
		return nil
	}
	return r.dir(chain).removeThrough(through)
}

func (l *Log) expire(tx store.Tx, actor, chain string, due []segment) error {
	c, err := l.catalog(tx, chain)
	if err != nil {
		return err
	}
	if len(c.segments) < len(due) || !slices.Equal(c.segments[:len(due)], due) {
		return errMoved
	}
	maxMS := c.expiredMS
	for _, s := range due {
		maxMS = max(maxMS, s.maxMS)
		if err := tx.IndexDelete(catalogKey(chain), s.member()); err != nil {
			return err
		}
	}
	end := due[len(due)-1]
	if err := errors.Join(
		tx.Put(catalogKey(chain), []byte{1}),
		store.Save(tx, expiredKey(chain), &statev1.ChainSegments{LastSeq: end.last, LastHash: end.hash[:], MaxMs: maxMS}),
	); err != nil {
		return err
	}
	return l.Append(tx, HostChain, Entry{Kind: "audit.expire", Actor: actor, Detail: map[string]string{
		"chain": chain, "first_seq": number(due[0].first), "last_seq": number(end.last), "last_hash": hex.EncodeToString(end.hash[:]),
	}})
}
