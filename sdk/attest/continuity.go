package attest

import (
	"fmt"
	"time"
)

// Continuity is how verified reports relate to the checkpoint. Reports that contradict it fail.
type Continuity int

// The values of [Result.Continuity].
const (
	NoCheckpoint Continuity = iota
	Continued               // the reports include the checkpoint's entry, or link to it
	Earlier                 // they were issued before the chain had that entry
	EndsBefore              // the chain has that entry, but the requested range ends before it
	Skipped                 // the range begins after it, so they cannot be compared
)

// Continue compares r with a checkpoint, which may be nil. It sets Continuity and Now, and adds a
// sentence to Checked or NotProvable. hash is what the verified data shows for the checkpoint's
// entry, or "". An error is a [*Fault].
//
// [Verify] calls it. Call it yourself for a head that other signed data shows.
func (r *Result) Continue(seen *Seen, hash string) error {
	r.Now = Seen{Head: r.Head, IssuedMS: r.IssuedMS, Nonce: r.Nonce}
	open := func(c Continuity, format string, args ...any) {
		r.Continuity = c
		r.NotProvable = append(r.NotProvable, fmt.Sprintf(format, args...))
	}
	if seen == nil {
		open(NoCheckpoint, "that the log was not truncated or rewritten: there is no saved checkpoint to compare against")
		return nil
	}
	bad := func(seq uint64, format string, args ...any) error {
		return &Fault{Chain: r.Service, Seq: seq, Cause: fmt.Sprintf(format, args...)}
	}
	when := func(ms int64) string { return time.UnixMilli(ms).UTC().Format(time.RFC3339) }
	if r.Head.Seq == seen.Seq && (hash == "" || hash == seen.Hash) {
		hash = r.Head.Hash
	}
	earlier := r.IssuedMS < seen.IssuedMS
	switch {
	case hash != "" && hash != seen.Hash:
		return bad(seen.Seq, "does not match the saved checkpoint hash %s: history was rewritten at or before this entry", seen.Hash)
	case r.Head.Seq < seen.Seq && !earlier:
		return bad(r.Head.Seq+1, "is missing: the chain now ends at entry %d, but the saved checkpoint is entry %d: the log was truncated", r.Head.Seq, seen.Seq)
	case r.Head.Seq > seen.Seq && earlier:
		return bad(seen.Seq+1, "existed at %s, but the saved checkpoint shows that the chain ended before it at %s: the log was truncated", when(r.IssuedMS), when(seen.IssuedMS))
	case r.Head.Seq < seen.Seq:
		r.Now = *seen
		open(Earlier, "that these reports are current: they were issued at %s with head %d, and the saved checkpoint is from %s with head %d",
			when(r.IssuedMS), r.Head.Seq, when(seen.IssuedMS), seen.Seq)
	case hash != "":
		if earlier {
			r.Now = *seen
		}
		r.Continuity = Continued
		r.Checked = append(r.Checked, fmt.Sprintf("the chain continues from the saved checkpoint at entry %d", seen.Seq))
	case r.LastSeq < seen.Seq:
		open(EndsBefore, "that the chain still includes the saved checkpoint at entry %d: the reports end before it", seen.Seq)
	default:
		open(Skipped, "that the chain continues from the saved checkpoint of %s: entries %d to %d, between it and these reports, are not included",
			when(seen.IssuedMS), seen.Seq+1, r.FirstSeq-1)
	}
	return nil
}
