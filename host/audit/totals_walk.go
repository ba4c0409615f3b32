package audit

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	"github.com/dodona-project/dodona/sdk/attest"
)

// sinceEver begins a span whose beginning is unknown. A report can be any amount late.
const sinceEver = 1

// firstPage is how many entries are read with the rest of a round. It covers most quiet chains.
const firstPage = 32

// A visitor receives a chain's entries in order. An error ends the walk.
type visitor interface {
	// entry receives a verified entry, and the hash of the one before it. It must not keep e.
	entry(e *residency.Entry, line []byte, prev [32]byte) error
	missing(missing) error
}

// missing describes consecutive entries that cannot be read.
type missing struct {
	span      residency.Span // that they may concern; it ends at MaxInt64 if their end is unknown
	cause     error          // nil if they have expired
	mayReturn bool           // another host may have them
}

var anyTime = residency.Span{FromMS: sinceEver, ToMS: math.MaxInt64}

// A walk reads a backlog from the archive and the store, and continues after what is corrupt. It
// fails with errMoved if entries are archived meanwhile.
type walk struct {
	r       *Retention
	backlog *backlog
	err     error // of opening it

	archive catalog // empty if the backlog is all in the store
	next    uint64  // the first stored entry that has not been visited
	first   []store.LogEntry
	parsed  residency.Entry
}

// openWalks begins a walk for each chain, in one transaction.
func (t Totals) openWalks(ctx context.Context, chains []*backlog) (walks []*walk, err error) {
	err = view(ctx, t.r.o.Store, func(tx store.ReadTx) (failed error) {
		walks = nil
		for _, b := range chains { // continuing after an error lets Redis fetch them in one round trip
			w := &walk{r: t.r, backlog: b}
			walks = append(walks, w)
			if w.err = w.open(tx); !isCorrupt(w.err) {
				failed = cmp.Or(failed, w.err)
			}
		}
		return failed
	})
	return walks, err
}

func (w *walk) open(tx store.ReadTx) error {
	b, log := w.backlog, w.r.o.Log
	start, err := log.Start(tx, b.chain)
	if err == nil && b.summed < start.Seq() {
		w.archive, err = log.catalog(tx, b.chain)
	}
	if err != nil {
		return err
	}
	w.next = max(b.summed, start.Seq()) + 1
	if w.next <= b.head.Seq {
		w.first, err = tx.ReadLog(logName(b.chain), w.next, int(min(firstPage, b.head.Seq-w.next+1)))
	}
	if isCorrupt(err) {
		return nil // stored meets it again
	}
	return err
}

func (w *walk) run(ctx context.Context, v visitor) error {
	if w.err != nil {
		return w.err
	}
	if err := w.archived(ctx, v); err != nil {
		return err
	}
	return w.stored(ctx, v)
}

func (w *walk) visit(v visitor, seq uint64, line []byte, prev [32]byte) error {
	if seq > w.backlog.head.Seq {
		w.backlog.done = true // entries after the head of this pass were archived already
		return errStop
	}
	if err := w.parsed.Parse(seq, line); err != nil {
		return err
	}
	return v.entry(&w.parsed, line, prev)
}

func (w *walk) archived(ctx context.Context, v visitor) error {
	b, c := w.backlog, w.archive
	if b.summed < c.expired.Seq() {
		if err := v.missing(missing{span: residency.Span{FromMS: sinceEver, ToMS: cmp.Or(c.expiredMS, math.MaxInt64)}}); err != nil {
			return err
		}
	}
	for _, listed := range c.segments {
		if listed.last <= b.summed {
			continue
		}
		for _, s := range w.resolve(ctx, listed) {
			if err := w.segment(ctx, v, s); err != nil {
				return err
			}
		}
	}
	return nil
}

// resolve replaces an uncataloged range with the segments that this host has of it, and the rest.
func (w *walk) resolve(ctx context.Context, s segment) []segment {
	if !s.uncataloged {
		return []segment{s}
	}
	files, _ := w.r.dir(w.backlog.chain).list() // what cannot be read stays uncataloged
	found, _ := w.r.adopt(ctx, w.backlog.chain, s, files)
	if len(found) > 0 {
		s.last = found[0].first - 1
	}
	if s.first <= s.last {
		found = slices.Insert(found, 0, s)
	}
	return found
}

func (w *walk) segment(ctx context.Context, v visitor, s segment) error {
	b := w.backlog
	if s.last <= b.summed {
		return nil
	}
	lines, err := w.lines(ctx, s)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err != nil {
		m := missing{span: residency.Span{FromMS: max(s.minMS, sinceEver), ToMS: s.maxMS}, cause: err, mayReturn: true}
		if s.uncataloged {
			m.span = anyTime
		}
		return v.missing(m)
	}
	// Only the first entry can follow missing ones, so the others need no previous hash.
	for seq := max(s.first, b.summed+1); seq <= s.last; seq++ {
		if err := w.visit(v, seq, lines[seq-s.first], s.prev); err != nil {
			return err
		}
	}
	return nil
}

// lines returns a segment's verified entries, even if its evidence is lost or a copy cannot be kept.
func (w *walk) lines(ctx context.Context, s segment) ([][]byte, error) {
	chain := w.backlog.chain
	if s.uncataloged {
		return nil, fmt.Errorf("entries %d to %d are not in %s", s.first, s.last, SegmentFolder(chain))
	}
	c, err := readEntries(chain, s, w.r.dir(chain).read)
	if err != nil || c.described.hash != s.hash {
		c, err = w.r.load(ctx, chain, s)
	}
	if c.described.hash == s.hash && c.described.first == s.first {
		return c.lines, nil
	}
	return nil, err
}

// stored visits an entry once the next one, or the head, has confirmed its hash.
func (w *walk) stored(ctx context.Context, v visitor) error {
	head := w.backlog.head
	var held store.LogEntry
	var heldPrev [32]byte
	confirm := func(seq uint64, hash [32]byte) error {
		if held.Seq == 0 || held.Seq != seq || sha256.Sum256(held.Payload) != hash {
			return nil
		}
		if err := w.skipTo(ctx, v, seq); err != nil {
			return err
		}
		w.next = seq + 1
		return w.visit(v, seq, held.Payload, heldPrev)
	}
	lines := w.first
	for from := w.next; from <= head.Seq; lines = nil {
		var err error
		if len(lines) == 0 {
			lines, err = w.page(ctx, from)
		}
		if err != nil {
			return err
		}
		if len(lines) == 0 {
			from += page
		}
		for _, line := range lines {
			from = line.Seq + 1
			e, err := attest.ParseEntry(line.Payload)
			if err != nil || e.Seq != line.Seq || line.Seq > head.Seq {
				continue
			}
			if err := confirm(line.Seq-1, e.Prev); err != nil {
				return err
			}
			held, heldPrev = line, e.Prev
		}
	}
	if w.next > head.Seq {
		return nil
	}
	if err := confirm(head.Seq, [32]byte(head.Hash)); err != nil {
		return err
	}
	return w.skipTo(ctx, v, head.Seq+1)
}

// page returns nothing if the store cannot decode the entries.
func (w *walk) page(ctx context.Context, from uint64) (lines []store.LogEntry, err error) {
	b := w.backlog
	err = view(ctx, w.r.o.Store, func(tx store.ReadTx) (err error) {
		lines, err = tx.ReadLog(logName(b.chain), from, int(min(page, b.head.Seq-from+1)))
		return err
	})
	if isCorrupt(err) {
		return nil, nil
	}
	return lines, err
}

// skipTo reports the stored entries before seq that could not be confirmed.
func (w *walk) skipTo(ctx context.Context, v visitor, seq uint64) error {
	if w.next >= seq {
		return nil
	}
	cause := w.r.o.Log.missingEntry(ctx, w.r.o.Store, w.backlog.chain, w.next)
	if errors.Is(cause, errMoved) || storeFailure(cause) {
		return cause
	}
	return v.missing(missing{span: anyTime, cause: cause})
}
