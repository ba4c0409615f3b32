package audit

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/sdk/attest"
)

// copyTime is how long an attestation waits for segments that this host lacks.
const copyTime = 3 * time.Second

// coverage is the part of the archive that a report reads.
type coverage struct {
	segments []segment
	final    bool          // the requested range ends before the stored entries
	older    *attest.Older // the entries before those that can be read; nil if none
	omitted  string        // why, if they were requested
}

// cover selects the segments for a run. A report has no gaps, so it starts after the
// newest segment in its range that is unavailable.
func (r *Retention) cover(ctx context.Context, c catalog, run *run) (cov coverage, err error) {
	chain := run.q.Chain
	omit := func(seq uint64, hash [32]byte, why string) {
		cov.older = &attest.Older{LastSeq: seq, LastHash: hex.EncodeToString(hash[:]), Segments: SegmentFolder(chain)}
		if why != "" {
			cov.omitted = fmt.Sprintf("entries up to %d are not included: %s", seq, why)
		}
	}
	wanted := c.segments
	for i, s := range c.segments {
		if s.last < run.q.FromSeq || !s.uncataloged && s.maxMS < run.fromMS {
			wanted = c.segments[i+1:]
		} else if !s.uncataloged {
			break
		}
	}
	if seq := c.expired.Seq(); seq > 0 && run.q.FromSeq <= seq && len(wanted) == len(c.segments) {
		omit(seq, c.expired.Hash(), "they were deleted by audit.expire_after or dona attest prune; see audit.expire in the @host chain")
	} else if seq > 0 {
		omit(seq, c.expired.Hash(), "")
	}
	isLater := func(s segment) bool { return !s.uncataloged && s.minMS > run.toMS }
	for n := len(wanted); n > 0 && isLater(wanted[n-1]) && !run.reachesStore; n-- {
		wanted, cov.final = wanted[:n-1], true
	}
	files, err := r.dir(chain).list()
	if err != nil {
		return cov, refusal.New(refusal.Precondition, "cannot read the audit archive: %v", err)
	}
	ctx, cancel := context.WithTimeout(ctx, copyTime)
	defer cancel()
	for _, s := range slices.Backward(wanted) {
		var found []segment
		var missing error
		if s.uncataloged {
			if found, missing = r.adopt(ctx, chain, s, files); len(found) > 0 {
				s.last, s.hash = found[0].first-1, found[0].prev
			}
			if missing == nil && s.last >= max(s.first, run.q.FromSeq) {
				missing = fmt.Errorf("entries %d to %d are in %s on the host that archived them, which must be upgraded and running; or copy the files to this host", s.first, s.last, SegmentFolder(chain))
			}
		} else {
			if !files.has(s) {
				_, missing = r.load(ctx, chain, s)
			}
			if missing == nil {
				found = []segment{s}
			}
		}
		slices.Reverse(found)
		cov.segments = append(cov.segments, found...)
		if missing != nil {
			if ctx.Err() != nil {
				missing = fmt.Errorf("%w; copying continues in the background, so try again later", missing)
			}
			omit(s.last, s.hash, missing.Error())
			break
		}
	}
	slices.Reverse(cov.segments)
	return cov, nil
}

// storeHasLateEntry reports whether a stored entry concerns a range that ended before the newest
// segment. A late count or loss does.
func (a *Attester) storeHasLateEntry(ctx context.Context, run *run, head uint64) (found bool, err error) {
	err = a.Log.eachStored(ctx, a.Store, run.q.Chain, run.firstStored, head, func(line store.LogEntry) error {
		from, to, err := verifiedPeriod(line.Payload)
		if found = err != nil || from <= run.toMS && to >= run.fromMS; found { // the run rejects a corrupt entry
			return errStop
		}
		return nil
	})
	return found, err
}

// feed adds archived entries to a run until it is full.
func (r *Retention) feed(ctx context.Context, segments []segment, run *run) error {
	for _, s := range segments {
		if run.full {
			break
		}
		var err error
		c, kept := r.unfinished.take(run.q, s)
		if !kept {
			c, err = r.load(ctx, run.q.Chain, s)
		}
		if err != nil {
			r.resync.Store(true)
			return &refusal.Error{Kind: refusal.Precondition, Reason: "audit",
				Text: fmt.Sprintf("an archive segment is unreadable: %v; restore it from a backup, or start at entry %d", err, s.last+1)}
		}
		prev, before := s.prev, len(run.entries)
		for i, line := range c.lines {
			if err := run.add(store.LogEntry{Seq: s.first + uint64(i), Payload: line}, prev, verifiedPeriod); err != nil {
				return err
			}
			if run.full {
				r.unfinished.keep(run.q, s, c)
				break
			}
			if run.first == 0 {
				prev = sha256.Sum256(line)
			}
		}
		if run.q.Evidence {
			for _, name := range evidenceNames(run.entries[before:]) {
				if data, found := c.evidence[name]; found {
					run.evidence[name] = data
				}
			}
		}
	}
	return nil
}

// maxUnfinished limits what abandoned fetches leave in memory.
const maxUnfinished = 8

// unfinished keeps the segments in which reports ended for the reports that continue them.
// Otherwise a long fetch would decompress and verify most segments twice.
type unfinished struct {
	mu       sync.Mutex
	segments []keptSegment // oldest first
}

type keptSegment struct {
	chain, nonce string
	hash         [32]byte
	contents     contents
}

func (u *unfinished) keep(q Question, s segment, c contents) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if len(u.segments) == maxUnfinished {
		u.segments = slices.Delete(u.segments, 0, 1)
	}
	u.segments = append(u.segments, keptSegment{q.Chain, q.Nonce, s.hash, c})
}

func (u *unfinished) take(q Question, s segment) (c contents, found bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	i := slices.IndexFunc(u.segments, func(k keptSegment) bool { return k.chain == q.Chain && k.nonce == q.Nonce && k.hash == s.hash })
	if i < 0 || q.FromSeq == 0 {
		return c, false
	}
	c = u.segments[i].contents
	u.segments = slices.Delete(u.segments, i, i+1)
	return c, true
}
