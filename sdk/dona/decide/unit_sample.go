package decide

import (
	"math/bits"
	"sync/atomic"
)

// unitSampleSize is how many evaluations of a flag are counted between two reports. The hosts
// need only a ratio, and counting them all would make a busy caller's cores contend.
const unitSampleSize = 256

// unitSample counts the evaluations that reached a percentage of the unit: in its high half those
// of requests without a unit, and in its low half the others.
type unitSample struct{ counts atomic.Uint64 }

// add counts an evaluation, and reports whether the sample was already full.
func (s *unitSample) add(hasUnit bool) (full bool) {
	if n := s.counts.Load(); uint32(n)+uint32(n>>32) >= unitSampleSize {
		return true
	}
	if hasUnit {
		s.counts.Add(1)
	} else {
		s.counts.Add(1 << 32)
	}
	return false
}

func (s *unitSample) take() (withUnit, withoutUnit uint32) {
	n := s.counts.Swap(0)
	return uint32(n), uint32(n >> 32)
}

// sampleUnit counts an evaluation of f, if it reached a percentage of the unit. That may be one
// of a flag or segment that f refers to.
func (p *Program) sampleUnit(f *flag, e *evaluation) {
	if e.reachedPercentage && p.uses != nil && !e.explaining {
		p.uses.flags[f.index].units.add(e.req.Unit != "")
	}
}

// sampleScreened counts a decision for the flags whose percentage the screen has applied.
func (u *uses) sampleScreened(flags uint64, hasUnit bool) {
	for left := flags &^ u.full.Load(); left != 0; left &= left - 1 {
		if i := bits.TrailingZeros64(left); u.flags[i].units.add(hasUnit) {
			u.full.Or(1 << i)
		}
	}
}
