package callerledger

import (
	"cmp"
	"slices"
	"strconv"
	"time"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/session"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	// stoppedKept is how long after its end a successor may deliver a caller's saved batches.
	stoppedKept = 30 * 24 * time.Hour
	// longGap is well above recordInterval, so that connected callers add no entries of their own.
	longGap    = 5 * time.Minute
	deliveryMS = residency.DeliverySeconds * 1000
)

// A Book changes the ledger in one transaction. Its user must add [Book.Gaps] to the chain @host in the same one.
type Book struct {
	*assessor
	tx       store.Tx
	counted  []residency.Gap
	separate []residency.Gap // pending counts would blur their times and risks
}

// OpenBook reads the regions.
func OpenBook(tx store.Tx) (*Book, error) {
	a, err := newAssessor(tx)
	return &Book{assessor: a, tx: tx}, err
}

// newCaller returns a record that replaces old, which may be nil.
func (b *Book) newCaller(id string, old *caller, startedMS int64) *caller {
	c := &caller{id: id, Caller: &statev1.Caller{CreatedMs: b.now, StartedMs: startedMS}}
	if old != nil {
		c.storedListener = old.storedListener
	}
	return c
}

// record closes a caller's gap up to a time.
func (b *Book) record(c *caller, reason residency.Reason, toMS int64) error {
	fromMS := c.sinceMS()
	c.RecordedMs = max(fromMS, toMS)
	if !c.hasRoutes() || !b.hasRegionsSince(fromMS) {
		return nil
	}
	gap, err := b.gap(c, reason, fromMS, toMS)
	if err != nil {
		return err
	}
	return b.add(c, gap)
}

func (b *Book) add(c *caller, gap residency.Gap) error {
	parts, err := b.split(c, gap)
	if len(parts) > 1 || gap.ToMS-gap.FromMS > longGap.Milliseconds() {
		b.separate = append(b.separate, parts...)
	} else {
		b.counted = append(b.counted, parts...)
	}
	return err
}

// AppendLongGaps writes the gaps that need rows of their own to the chain @host.
func (b *Book) AppendLongGaps(log *audit.Log, actor string) error {
	for rows := range slices.Chunk(b.separate, residency.RowsPerEntry) {
		span := residency.Span{FromMS: b.now, ToMS: b.now}
		for _, gap := range rows {
			span.Include(gap.Span)
		}
		detail := residency.GapDetail(rows)
		detail["from_ms"], detail["to_ms"] = strconv.FormatInt(span.FromMS, 10), strconv.FormatInt(span.ToMS, 10)
		if err := log.Append(b.tx, audit.HostChain, audit.Entry{Kind: residency.KindGap, Actor: actor, Detail: detail}); err != nil {
			return err
		}
	}
	b.separate = nil
	return nil
}

// Gaps returns the gaps that have closed in this transaction, and are not appended yet.
func (b *Book) Gaps() []residency.Gap { return slices.Concat(b.counted, b.separate) }

// recordConnected closes the gap of a caller that sends no account, and is or has just been connected.
// The last moments stay open: a rule of that time is no risk if the caller confirms it promptly.
func (b *Book) recordConnected(c *caller) error {
	toMS := b.now - deliveryMS
	if c.accounted() || toMS <= c.sinceMS() {
		return nil
	}
	if c.LeftMs != 0 && b.now-c.LeftMs >= moveTime.Milliseconds() {
		return b.record(c, residency.Reconnected, toMS)
	}
	return b.record(c, c.reason(), toMS)
}

// end closes a caller's gap, and keeps its record only for its late reports.
func (b *Book) end(c *caller, reason residency.Reason, atMS int64) error {
	if err := b.record(c, reason, min(atMS, b.now)); err != nil {
		return err
	}
	c.EndedMs = c.RecordedMs
	return b.save(c)
}

// save writes a record, and lists it where it belongs.
func (b *Book) save(c *caller) error {
	c.Account = c.account()
	open, kept := c.EndedMs == 0, session.FenceKept
	if c.accounted() && !c.ShutDown {
		kept = stoppedKept
	}
	if c.storedListener != c.Listener {
		if err := b.listListener(c, c.storedListener, false); err != nil {
			return err
		}
		c.storedListener = c.Listener
	}
	return cmp.Or(
		b.index(openIndex, c.id, open, c.StartedMs),
		b.index(absentIndex, c.id, open && b.absent(c), c.StartedMs),
		b.index(expiryIndex, c.id, !open, b.now+kept.Milliseconds()),
		b.listListener(c, c.Listener, true),
		store.Save(b.tx, callerKey(c.id), c.Caller),
	)
}

// absent reports whether a caller belongs in absentIndex.
func (a *assessor) absent(c *caller) bool { return !c.connected() || a.missing(c) }

// remove deletes a caller that has ended, with its fence.
func (b *Book) remove(c *caller) error {
	if c.accounted() && c.Reporter != "" {
		if err := session.DeleteFence(b.tx, c.Reporter); err != nil {
			return err
		}
	}
	return cmp.Or(b.tx.IndexDelete(expiryIndex, c.id), b.listListener(c, c.storedListener, false), b.tx.Delete(callerKey(c.id)))
}

func (b *Book) listListener(c *caller, listener string, listed bool) error {
	if listener == "" {
		return nil
	}
	return b.index(listenerPrefix+listener, c.id, listed, c.StartedMs)
}

func (b *Book) index(index, id string, listed bool, ms int64) error {
	if !listed {
		return b.tx.IndexDelete(index, id)
	}
	return b.tx.IndexPut(index, id, uint64(ms))
}
