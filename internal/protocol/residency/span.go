package residency

import "cmp"

// A Span is a time by the store's clock, in Unix milliseconds. It includes both ends.
type Span struct {
	FromMS int64 `json:"from_ms"`
	ToMS   int64 `json:"to_ms"`
}

// Include extends a span, which may be zero, to cover another.
func (s *Span) Include(other Span) {
	s.FromMS = min(cmp.Or(s.FromMS, other.FromMS), cmp.Or(other.FromMS, s.FromMS))
	s.ToMS = max(s.ToMS, other.ToMS)
}

// Overlaps reports whether the spans have a moment in common.
func (s Span) Overlaps(other Span) bool { return s.FromMS <= other.ToMS && other.FromMS <= s.ToMS }

// Contains reports whether all of other is within s.
func (s Span) Contains(other Span) bool { return s.FromMS <= other.FromMS && other.ToMS <= s.ToMS }

// Add saturates, because clients choose the counts: an overflow must not turn a crossing into none.
func Add(sum *uint64, n uint64) { *sum += min(n, ^*sum) }
