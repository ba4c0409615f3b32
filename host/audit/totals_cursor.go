package audit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol/residency"
)

func cursorKey(chain string) string { return "audit/" + chain + "/summed" }

// isSummed reports whether a chain can have rows.
func isSummed(chain string) bool { return chain != PoolChain && chain != TotalsChain }

// isCorrupt reports whether err concerns the data of one chain.
func isCorrupt(err error) bool { return errors.Is(err, store.ErrDamaged) || errors.Is(err, ErrBroken) }

// loadCursor reads how far a chain is summed. It fails with [store.ErrDamaged] if that is not known.
func loadCursor(tx store.ReadTx, chain string, head uint64) (*statev1.ChainSummed, error) {
	cursor := new(statev1.ChainSummed)
	version, err := store.Load(tx, cursorKey(chain), cursor)
	isEmpty := version != 0 && cursor.LastSeq == 0 && cursor.WaitingSinceMs == 0
	if err == nil && (cursor.LastSeq > head || isEmpty) {
		err = fmt.Errorf("%w: %s names no entry of its chain", store.ErrDamaged, cursorKey(chain))
	}
	return cursor, err
}

// CheckCursor fails with [store.ErrDamaged] if the record of how far a chain is summed is corrupt.
func (l *Log) CheckCursor(tx store.ReadTx, chain string) error {
	head, err := loadHead(tx, chain)
	if err == nil {
		_, err = loadCursor(tx, chain, head.Seq)
	}
	return err
}

// A backlog is the entries of a chain that had no total when a pass began.
type backlog struct {
	chain          string
	summed         uint64
	head           *statev1.ChainHead
	waitingSinceMS int64
	nowMS          int64

	nextMS int64 // the next entry was not written before this
	done   bool  // for this pass
}

// backlogs lists the chains that have something to sum. It skips those with a corrupt head, which
// the Scrub reports.
func (t Totals) backlogs(ctx context.Context, job *summing) (due []*backlog, err error) {
	if _, needed, err := t.needed(ctx); err != nil || !needed {
		return nil, err
	}
	names := []string{job.only}
	if job.only == "" {
		if err := persistently(ctx, func() (err error) { names, err = Chains(ctx, t.r.o.Store, t.r.o.Chains); return err }); err != nil {
			return nil, err
		}
	}
	names = slices.DeleteFunc(names, func(name string) bool { return !isSummed(name) })
	for some := range slices.Chunk(names, chainsPerView) {
		var found, corrupt []*backlog
		if err := view(ctx, t.r.o.Store, func(tx store.ReadTx) (err error) {
			found, corrupt, err = readBacklogs(tx, some)
			return err
		}); err != nil {
			return nil, err
		}
		due = append(due, found...)
		for _, b := range corrupt {
			if job.isLate() {
				job.unfinished = true
			} else if err := t.repair(ctx, b); err != nil {
				job.failed = cmp.Or(job.failed, fmt.Errorf("chain %s: %w", b.chain, err))
			} else if b.summed < b.head.Seq {
				due = append(due, b)
			}
		}
	}
	return due, nil
}

// readBacklogs also returns the chains whose cursor is corrupt.
func readBacklogs(tx store.ReadTx, names []string) (due, corrupt []*backlog, err error) {
	var keys []string
	for _, name := range names {
		keys = append(keys, headKey(name), cursorKey(name))
	}
	if _, err := tx.GetMany(keys...); err != nil {
		return nil, nil, err
	}
	for _, name := range names {
		head, err := loadHead(tx, name)
		if isCorrupt(err) {
			continue
		} else if err != nil {
			return nil, nil, err
		}
		b := &backlog{chain: name, head: head, nowMS: tx.Now().UnixMilli()}
		switch cursor, err := loadCursor(tx, name, head.Seq); {
		case isCorrupt(err):
			corrupt = append(corrupt, b)
		case err != nil:
			return nil, nil, err
		case cursor.LastSeq < head.Seq:
			b.summed, b.waitingSinceMS = cursor.LastSeq, cursor.WaitingSinceMs
			due = append(due, b)
		}
	}
	return due, corrupt, nil
}

// repair sets a corrupt cursor to the end of the chain's newest total. Starting again from the
// first entry would count calls twice.
func (t Totals) repair(ctx context.Context, b *backlog) error {
	totals := &backlog{chain: TotalsChain}
	if err := view(ctx, t.r.o.Store, func(tx store.ReadTx) (err error) {
		totals.head, err = loadHead(tx, TotalsChain)
		return err
	}); err != nil {
		return err
	}
	walks, err := t.openWalks(ctx, []*backlog{totals})
	if err != nil {
		return err
	}
	newest := &newestTotal{chain: b.chain}
	if err := walks[0].run(ctx, newest); err != nil {
		return err
	}
	b.summed = newest.lastSeq
	if b.summed > b.head.Seq {
		return fmt.Errorf("its totals reach entry %d, but it ends at %d; restore a backup", b.summed, b.head.Seq)
	}
	return update(ctx, t.r.o.Store, func(tx store.Tx) error {
		if err := t.r.o.Log.CheckCursor(tx, b.chain); !isCorrupt(err) {
			return err // another host was first
		}
		if b.summed == 0 {
			return tx.Delete(cursorKey(b.chain))
		}
		return store.Save(tx, cursorKey(b.chain), &statev1.ChainSummed{LastSeq: b.summed, TotalsSeq: totals.head.Seq})
	})
}

// newestTotal is a [visitor] of the totals that finds where those of one chain end.
type newestTotal struct {
	chain   string
	lastSeq uint64
}

func (n *newestTotal) entry(e *residency.Entry, _ []byte, _ [32]byte) error {
	total, err := residency.ReadTotal(e)
	if err == nil && total.Chain == n.chain {
		n.lastSeq = total.LastSeq
	}
	return err
}

func (*newestTotal) missing(m missing) error { return m.cause }
