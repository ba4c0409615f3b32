package audit

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"math"
	"time"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	"github.com/dodona-project/dodona/sdk/attest"
)

// A total is the next range of a chain. It is a [visitor]. A range has either readable entries or
// missing ones, so that every total of the first kind can be checked against its minutes.
type total struct {
	residency.Range
	sums    residency.Sums
	backlog *backlog
	waits   bool // the range is empty, because the next segment is retried later

	job      *summing
	untilMS  int64
	lastLine []byte
	lost     residency.Span // of the missing entries; it ends at MaxInt64 if only the next entry can tell
}

// readTotal sums the next entries that were written before untilMS. It returns nil if there is
// nothing to write.
func readTotal(ctx context.Context, job *summing, b *backlog, w *walk, untilMS int64) (*total, error) {
	t := &total{backlog: b, job: job, untilMS: untilMS}
	t.Chain, t.FirstSeq = b.chain, b.summed+1
	if !job.deadline.IsZero() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, job.deadline) // copying a segment can take long
		defer cancel()
	}
	err := w.run(ctx, t)
	if err == nil && t.isLost() {
		t.endLost(b.head.Seq, [32]byte(b.head.Hash), b.head.TimeMs)
	}
	metDeadline := ctx.Err() != nil && job.isLate()
	isCutShort := errors.Is(err, errStop) || errors.Is(err, errMoved) || metDeadline
	if err != nil && !isCutShort {
		return nil, err
	}
	if t.lastLine != nil {
		t.LastHash = hashText(t.lastLine)
	}
	if t.LastSeq == 0 && !t.waits {
		return nil, nil
	}
	return t, nil
}

func (t *total) isLost() bool { return t.lost != residency.Span{} }

func (t *total) entry(e *residency.Entry, line []byte, prev [32]byte) error {
	if t.isLost() {
		t.endLost(e.Seq-1, prev, e.TimeMS)
		return errStop
	}
	if e.TimeMS >= t.untilMS {
		t.backlog.nextMS = e.TimeMS
		return errStop
	}
	t.sums.Add(e)
	t.LastSeq, t.LastMS, t.lastLine = e.Seq, e.TimeMS, line
	if t.sums.Bytes() >= totalBytes {
		return errStop
	}
	return nil
}

func (t *total) missing(m missing) error {
	if t.lastLine != nil {
		return errStop
	}
	b := t.backlog
	waited := time.Duration(b.nowMS-cmp.Or(b.waitingSinceMS, b.nowMS)) * time.Millisecond
	if m.mayReturn && max(waited, 0) < t.job.patience {
		b.done, t.waits = true, b.waitingSinceMS == 0
		return errStop
	}
	if b.chain == HostChain {
		m.span.FromMS = sinceEver // a verifier undoes changes from the newest, so all earlier rules are in doubt
	}
	t.lost.Include(m.span)
	return nil
}

// endLost ends a range of missing entries, all of which were written until latestMS.
func (t *total) endLost(seq uint64, hash [32]byte, latestMS int64) {
	if t.lost.ToMS == math.MaxInt64 {
		t.lost.ToMS = latestMS
	}
	if t.lost.ToMS >= t.untilMS {
		t.backlog.nextMS = t.lost.ToMS
		return
	}
	t.LastSeq, t.LastHash, t.LastMS = seq, hex.EncodeToString(hash[:]), min(t.lost.ToMS, latestMS)
	t.sums.Gap(residency.Gap{Reason: residency.Unavailable, Risk: residency.MayCross, Span: t.lost})
}

// isCurrent reports whether the range still follows its cursor, and is still part of its chain. A
// failover may have replaced entries that were not durable when they were read.
func (t *total) isCurrent(tx store.ReadTx, log *Log) (bool, error) {
	cursor, cursorErr := loadCursor(tx, t.Chain, math.MaxUint64)
	following, logErr := tx.ReadLog(logName(t.Chain), t.LastSeq+1, 1)
	if isCorrupt(logErr) {
		following, logErr = nil, nil
	}
	switch err := cmp.Or(cursorErr, logErr); {
	case isCorrupt(err):
		return false, nil
	case err != nil, cursor.LastSeq != t.FirstSeq-1:
		return false, err
	case t.waits:
		return cursor.WaitingSinceMs == 0, nil
	case len(following) == 1 && following[0].Seq == t.LastSeq+1:
		if e, err := attest.ParseEntry(following[0].Payload); err == nil && hex.EncodeToString(e.Prev[:]) == t.LastHash {
			return true, nil
		}
	}
	start, startErr := log.Start(tx, t.Chain)
	head, headErr := loadHead(tx, t.Chain)
	if err := cmp.Or(startErr, headErr); err != nil && !isCorrupt(err) {
		return false, err
	}
	return t.LastSeq <= start.Seq() || t.LastSeq == head.Seq && t.LastHash == hex.EncodeToString(head.Hash), nil
}

// write appends the total and moves the cursor.
func (t *total) write(tx store.Tx, log *Log, actor string) error {
	cursor, err := loadCursor(tx, t.Chain, math.MaxUint64)
	if err != nil {
		return err
	}
	if t.waits {
		cursor.WaitingSinceMs = tx.Now().UnixMilli()
		return store.Save(tx, cursorKey(t.Chain), cursor)
	}
	kinds, details := residency.TotalEntries(t.Range, t.sums.Summary())
	for i, kind := range kinds {
		if err := log.Append(tx, TotalsChain, Entry{Kind: kind, Actor: actor, Detail: details[i]}); err != nil {
			return err
		}
	}
	if len(kinds) > 0 {
		if cursor.TotalsSeq, _, err = log.Head(tx, TotalsChain); err != nil {
			return err
		}
	}
	return store.Save(tx, cursorKey(t.Chain), &statev1.ChainSummed{LastSeq: t.LastSeq, TotalsSeq: cursor.TotalsSeq})
}
