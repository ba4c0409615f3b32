package audit

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/internal/crash"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/sdk/attest"
)

const (
	segmentEntries = 5000
	segmentBytes   = 4 << 20 // with evidence, before compression
)

// archiving moves the oldest entries of a chain to segments, for as long as the next
// one meets any of three conditions. The newest entry stays.
type archiving struct {
	chain    string
	through  uint64    // its sequence number is at most this
	beforeMS int64     // it was written before this time
	bytes    uint64    // fewer bytes than this have been moved
	deadline time.Time // for starting another segment; zero for none

	// discard, if set, replaces writing the files. It runs in the transaction of the trim.
	discard func(store.Tx) error

	movedEntries, movedBytes uint64
	use                      *evidenceUse
}

func (r *Retention) archive(ctx context.Context, job *archiving) error {
	for {
		more, err := r.archiveSegment(ctx, job)
		if errors.Is(err, errMoved) {
			return nil // another host is archiving this chain
		}
		if err != nil {
			return fmt.Errorf("chain %s: %w", job.chain, err)
		}
		if !more || !job.deadline.IsZero() && time.Now().After(job.deadline) {
			return nil
		}
	}
}

// nextSegment reads the entries of the job's next segment.
func (r *Retention) nextSegment(ctx context.Context, job *archiving) (lines [][]byte, size uint64, more bool, err error) {
	var verified attest.Chain
	var head uint64
	if err := r.o.Store.View(ctx, func(tx store.ReadTx) (err error) {
		if verified, err = r.o.Log.Start(tx, job.chain); err != nil {
			return err
		}
		head, _, err = r.o.Log.Head(tx, job.chain)
		return err
	}); err != nil {
		return nil, 0, false, err
	}
	// The entry after the segment is verified too: only its link proves the last one intact.
	err = r.o.Log.eachStored(ctx, r.o.Store, job.chain, verified.Seq()+1, head, func(line store.LogEntry) error {
		if err := verified.Add(line.Payload); err != nil {
			return fmt.Errorf("cannot archive a corrupt log: %w", err)
		}
		if line.Seq > job.through && job.movedBytes+size >= job.bytes {
			if _, written, _ := period(line.Payload); written >= job.beforeMS {
				return errStop
			}
		}
		isFull := len(lines) == segmentEntries || size >= segmentBytes
		if more = isFull || r.spansTooLong(job.chain, lines, line.Payload); more || line.Seq == head {
			return errStop
		}
		lines, size = append(lines, line.Payload), size+entrySize(line.Payload)
		return nil
	})
	return lines, size, more, err
}

// spansTooLong reports whether a total must begin another segment. The totals of a year can become
// due together, and a segment expires only with its newest entry.
func (r *Retention) spansTooLong(chain string, lines [][]byte, next []byte) bool {
	if chain != TotalsChain || len(lines) == 0 {
		return false
	}
	_, firstMS, _ := verifiedPeriod(lines[0])
	_, nextMS, _ := verifiedPeriod(next)
	return nextMS-firstMS > max(r.o.Keep/slack, 24*time.Hour).Milliseconds()
}

// archiveSegment syncs the files before it trims the log, so a crash loses nothing.
func (r *Retention) archiveSegment(ctx context.Context, job *archiving) (more bool, err error) {
	r.files.Lock()
	defer r.files.Unlock()
	chain := job.chain
	lines, size, more, err := r.nextSegment(ctx, job)
	if err != nil || len(lines) == 0 {
		return false, err
	}
	s, err := describe(chain, lines)
	if err != nil {
		return false, err
	}
	c := contents{lines: lines}
	if c.evidence, err = storedEvidence(ctx, r.o.Store, chain, evidenceNames(lines)); err != nil {
		return false, err
	}
	if len(c.evidence) > 0 && job.use == nil {
		if job.use, err = r.o.Log.evidenceUse(ctx, r.o.Store, chain, s.last+1); err != nil {
			return false, err
		}
	}
	s.host, s.evidence = r.o.HostID, len(c.evidence)
	if previous := r.rejected[chain]; previous.first == s.first && previous.prev == s.prev {
		r.dir(chain).discard(previous) // or every retry would leave a renamed copy
	}
	delete(r.rejected, chain)
	if job.discard == nil {
		if err := r.dir(chain).write(s, c, math.MaxUint64); err != nil {
			return false, err
		}
	}
	crash.Point("audit.before-trim")
	err = r.o.Store.Update(store.WithPriority(ctx, store.Critical), store.Hard, func(tx store.Tx) error {
		err := r.o.Log.trim(tx, chain, s, lines)
		if err == nil && len(c.evidence) > 0 {
			err = job.use.release(tx, chain, slices.Collect(maps.Keys(c.evidence)), s.last)
		}
		if err == nil && job.discard != nil {
			err = job.discard(tx)
		}
		return err
	})
	crash.Point("audit.after-trim")
	if err != nil {
		if ctx.Err() == nil && !errors.Is(err, store.ErrUnknown) && !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, errMoved) {
			r.rejected[chain] = s
		}
		return false, err
	}
	job.movedEntries, job.movedBytes = job.movedEntries+uint64(len(lines)), job.movedBytes+size
	if job.discard == nil {
		r.o.Logger.Info("archived old audit entries to a segment file", "chain", chain, "first_seq", s.first, "last_seq", s.last)
	}
	return more, nil
}

// trim removes a segment's entries from the store and catalogs it.
func (l *Log) trim(tx store.Tx, chain string, s segment, lines [][]byte) error {
	start, err := l.Start(tx, chain)
	if err != nil {
		return err
	}
	// A failover may have replaced entries that were not durable when they were read.
	last, err := tx.ReadLog(logName(chain), s.last, 1)
	if err != nil {
		return err
	}
	if start.Seq() != s.first-1 || start.Hash() != s.prev || len(last) != 1 || sha256.Sum256(last[0].Payload) != s.hash {
		return errMoved
	}
	head, err := loadHead(tx, chain)
	if err != nil {
		return err
	}
	for i, line := range lines {
		if s.first+uint64(i) >= head.SizedFrom {
			head.Bytes -= min(head.Bytes, entrySize(line))
		}
	}
	if head.SizedFrom != 0 && head.SizedFrom < s.first {
		head.Bytes, head.SizedFrom = 0, 0 // an earlier version trimmed without subtracting
	} else if head.SizedFrom != 0 {
		head.SizedFrom = max(head.SizedFrom, s.last+1)
	}
	return errors.Join(
		store.Save(tx, headKey(chain), head),
		store.Save(tx, segmentsKey(chain), &statev1.ChainSegments{LastSeq: s.last, LastHash: s.hash[:]}),
		s.save(tx, chain),
		tx.Trim(logName(chain), s.last),
	)
}
