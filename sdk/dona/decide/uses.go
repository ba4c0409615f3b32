package decide

import (
	"sync/atomic"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// uses records which flags were evaluated. Evaluating a flag that is already recorded writes no
// shared memory, unless there is a type error or its unitSample is not full yet.
type uses struct {
	flags  []use
	routed atomic.Int32  // decisions reached this many routing flags, which they evaluate in order
	full   atomic.Uint64 // a bit for each of the first 64 flags whose unitSample is full
	notify func()
}

type use struct {
	evaluated  atomic.Bool
	typeErrors atomic.Uint32
	units      unitSample
}

// RecordUses makes the program record evaluations for [Program.TakeUses]. Call it before you
// share the program. Evaluations call notify, which must not block, when they record something
// new. Explaining records nothing.
func (p *Program) RecordUses(notify func()) {
	p.uses = &uses{flags: make([]use, len(p.flags)), notify: notify}
}

// TakeUses returns the flags and segments that were evaluated since the previous call, directly
// or by reference. It requires [Program.RecordUses], and is safe for concurrent use.
func (p *Program) TakeUses() (all []*donav1.FlagUse) {
	routed := int(p.uses.routed.Swap(0))
	for i := range p.uses.flags {
		if u := &p.uses.flags[i]; u.evaluated.Load() && u.evaluated.Swap(false) || i < routed {
			taken := &donav1.FlagUse{Service: p.service, Flag: p.flags[i].key, TypeErrors: u.typeErrors.Swap(0)}
			taken.WithUnit, taken.WithoutUnit = u.units.take()
			all = append(all, taken)
		}
	}
	p.uses.full.Store(0)
	return all
}

// recordUse records an evaluation of f. before is the count of type errors when it began.
func (p *Program) recordUse(f *flag, e *evaluation, before uint16) {
	if p.uses == nil || e.explaining {
		return
	}
	u := &p.uses.flags[f.index]
	if e.typeErrors != before {
		u.typeErrors.Add(1)
	}
	if !u.evaluated.Load() {
		u.evaluated.Store(true)
		p.uses.notify()
	}
}

// recordDecision records the routing flags up to the one that decided, or all for -1.
func (p *Program) recordDecision(deciding int32) {
	reached := deciding + 1
	if deciding < 0 {
		reached = int32(p.routing)
	}
	for old := p.uses.routed.Load(); old < reached; old = p.uses.routed.Load() {
		p.uses.routed.CompareAndSwap(old, reached)
		p.uses.notify()
	}
}
