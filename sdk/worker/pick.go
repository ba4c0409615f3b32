package worker

import (
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/dodona-project/dodona/internal/routing/plan"
)

// Errors from [Worker.Pick] and [Worker.PickProxy].
var (
	// ErrNoView means that there is no snapshot, or that it has expired.
	ErrNoView = errors.New("no valid snapshot")
	// ErrNoProxy means that the routing has no usable proxy.
	ErrNoProxy = errors.New("no usable proxy")
	// ErrFull means that all usable proxies are at capacity. Retry after a lease is released.
	ErrFull = errors.New("all proxies are at capacity")
)

// maxProbes is how many proxies the plan is asked for before all are looked through.
const maxProbes = 16

// slot is what this process does with one proxy, across snapshots: whatever View a
// request began with, it counts here.
type slot struct {
	active  atomic.Int64  // of the uses
	revoked atomic.Uint64 // no new use under assignments before this one
	retired atomic.Bool   // not in the View that is current
	load    plan.Load     // how many uses it has, active and reserved, and how long it took

	_ [40]byte // what a pick touches is one line of memory, which no other slot shares
}

// counts are the uses. A use that is there all the while counts, as what it was before
// or after: what has ended meanwhile may count, too.
func (s *slot) counts() (active, reserved uint32) {
	all := s.load.InFlight()
	used := min(s.active.Load(), all)
	return uint32(used), uint32(all - used)
}

// slots are all slots there are. Safe for concurrent use.
type slots struct {
	mu   sync.Mutex
	byID map[string]*slot
}

func (s *slots) get(id string) *slot {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byID == nil {
		s.byID = map[string]*slot{}
	}
	one := s.byID[id]
	if one == nil {
		one = &slot{}
		s.byID[id] = one
	}
	return one
}

// Lease is a slot on a proxy, from the pick until Release. It is not safe for concurrent use.
// Copies refer to the same slot, so release only one of them.
type Lease struct {
	Proxy   *Proxy
	Routing *Routing

	worker *Worker
	state  leaseState
}

type leaseState int

const (
	released leaseState = iota
	reserved
	active
)

// Activate marks the reserved slot as in use.
func (l *Lease) Activate() {
	if l.state == reserved {
		l.Proxy.slot.active.Add(1)
		l.state = active
	}
}

// Release frees the slot. Further calls do nothing.
func (l *Lease) Release() {
	s := l.Proxy.slot
	switch l.state {
	case released:
		return
	case active:
		s.active.Add(-1)
	}
	l.state = released
	if s.load.End() == 0 && s.retired.Load() {
		signal(l.worker.idle) // a drain waits for it
	}
}

// Observe records the proxy's response time for latency-based plans.
func (l *Lease) Observe(took time.Duration, success bool) { l.Proxy.slot.load.Observe(took, success) }

// admission is whether a proxy may be used.
type admission int

const (
	refused admission = iota
	full
	admitted
)

// revoked reports whether a host has asked to use the proxy for nothing new.
func (p *Proxy) revoked() bool { return p.slot.revoked.Load() > p.epoch }

// admit reserves a place on a proxy if it may be used at this instant.
func (p *Proxy) admit(now int64) admission {
	switch {
	case now >= p.until, p.revoked():
		return refused
	case !p.slot.load.BeginBelow(int64(p.capacity)):
		return full
	}
	return admitted
}

// Pick reserves a slot on the proxy that the routing's plan selects in the current View. key is
// the result of [Routing.Key], and tried lists the IDs of proxies to skip. It does not block or
// allocate. The error is [ErrNoView], [ErrNoProxy] or [ErrFull].
func (w *Worker) Pick(r *Routing, key uint64, tried []string) (Lease, error) {
	return w.PickIf(r, key, tried, nil)
}

// PickIf is like [Worker.Pick] among the proxies whose IDs accept returns true for; nil accepts
// all. Its cost grows with the share of rejected proxies, and it may allocate.
func (w *Worker) PickIf(r *Routing, key uint64, tried []string, accept func(id string) bool) (Lease, error) {
	for {
		v, r, now, err := w.current(r)
		if err != nil {
			return Lease{}, err
		}
		p, got := r.healthy.chooseIf(now, key, tried, accept)
		if got == refused {
			p, got = r.suspect.chooseIf(now, key, tried, accept)
		}
		if l, sure, err := w.take(v, r, p, got); sure {
			return l, err
		}
	}
}

// PickProxy is like [Worker.Pick] for one specific proxy of the routing, as in a sticky
// session.
func (w *Worker) PickProxy(r *Routing, id string) (Lease, error) {
	for {
		v, r, now, err := w.current(r)
		if err != nil {
			return Lease{}, err
		}
		p := v.proxies[id]
		if p == nil || !slices.Contains(r.healthy.proxies, p) && !slices.Contains(r.suspect.proxies, p) {
			return Lease{}, ErrNoProxy
		}
		if l, sure, err := w.take(v, r, p, p.admit(now)); sure {
			return l, err
		}
	}
}

// current is the View to pick by at this instant, and a routing in it.
func (w *Worker) current(r *Routing) (*View, *Routing, int64, error) {
	v := w.view.Load()
	now := w.now()
	if v == nil {
		return nil, nil, 0, ErrNoView
	}
	if now >= v.until {
		whole := v.byName[r.Name]
		if whole == nil || whole.inGrace == nil || now >= v.graceUntil {
			return nil, nil, 0, ErrNoView
		}
		return v, whole.inGrace.narrow(r.selector), now, nil
	}
	if r.view != v {
		whole := v.byName[r.Name]
		if whole == nil {
			return nil, nil, 0, ErrNoProxy
		}
		r = whole.narrow(r.selector)
	}
	return v, r, now, nil
}

// take makes a Lease of what was reserved. It is not sure when the View has changed
// meanwhile: what was reserved under the old one may be somebody else's by now, so it is
// given back. As the swap comes before the acknowledgement, and that before the next
// report, a report has every reservation that stays.
func (w *Worker) take(v *View, r *Routing, p *Proxy, got admission) (l Lease, sure bool, err error) {
	switch got {
	case refused:
		return l, true, ErrNoProxy
	case full:
		return l, true, ErrFull
	}
	l = Lease{Proxy: p, Routing: r, worker: w, state: reserved}
	if w.view.Load() != v || p.revoked() {
		l.Release()
		return l, false, nil
	}
	return l, true, nil
}

// contention detects overlapping picks. Without them, all picks share one cursor, so that a
// sequential client sees the proxies in order.
type contention struct {
	busy  atomic.Bool
	until atomic.Int64 // picks are spread over the cursors until this instant
}

// enter reports whether the caller is alone. If so, it must clear busy after its pick.
func (c *contention) enter(now int64) bool {
	if now < c.until.Load() {
		return false
	}
	if c.busy.CompareAndSwap(false, true) {
		return true
	}
	c.until.Store(now + int64(time.Millisecond))
	return false
}

// chooseIf repeats the plan's choice until it is accepted. If that fails, as when a whole
// priority is rejected, it applies the plan to the accepted proxies alone.
func (t *tier) chooseIf(now int64, key uint64, tried []string, accept func(string) bool) (*Proxy, admission) {
	if accept == nil {
		return t.choose(now, key, tried)
	}
	for n := range uint64(len(t.proxies)) {
		i, load := t.pickers[0].Choose(key*(2*n+1), tried) // a key always yields the same sequence
		if load == nil {
			return nil, refused
		}
		if p := t.proxies[i]; accept(p.ID) && p.admit(now) == admitted {
			return p, admitted
		}
	}
	subset := &tier{}
	for _, p := range t.proxies {
		if accept(p.ID) {
			subset.proxies = append(subset.proxies, p)
		}
	}
	if len(subset.proxies) == 0 || subset.build(t.plan, t.subset.Load()) != nil {
		return nil, refused
	}
	t.subset.Store(subset)
	return subset.choose(now, key, tried)
}

// choose reserves a place on one of a tier's proxies. When there is none it says full if
// that is what kept it from one.
func (t *tier) choose(now int64, key uint64, tried []string) (*Proxy, admission) {
	if len(t.proxies) == 0 {
		return nil, refused
	}
	picker, alone := t.pickers[0], false
	if t.contention != nil {
		if alone = t.contention.enter(now); !alone {
			var here byte
			picker = t.pickers[uintptr(unsafe.Pointer(&here))>>11*0x9e3779b9>>16&uintptr(len(t.pickers)-1)]
		}
	}
	i, load := picker.Choose(key, tried)
	if alone {
		t.contention.busy.Store(false)
	}
	if load == nil {
		return nil, refused // everything was tried
	}
	p := t.proxies[i]
	got := p.admit(now)
	if got == admitted {
		return p, admitted
	}
	return t.search(picker, now, key, tried, p, got)
}

// search is choose after the first proxy was not to be had: it asks the plan on, then
// looks through all. It is apart because most picks need no list of what was tried.
func (t *tier) search(picker *plan.Picker, now int64, key uint64, tried []string, first *Proxy, best admission) (*Proxy, admission) {
	var stack [maxProbes + 8]string
	out := append(append(stack[:0], tried...), first.ID)
	for range maxProbes - 1 {
		i, load := picker.Choose(key, out)
		if load == nil {
			return nil, best // everything was tried
		}
		p := t.proxies[i]
		switch p.admit(now) {
		case admitted:
			return p, admitted
		case full:
			best = full
		}
		out = append(out, p.ID)
	}
	start := 0
	if !t.ordered {
		start = rand.IntN(len(t.proxies))
	}
	for i := range t.proxies {
		p := t.proxies[(start+i)%len(t.proxies)]
		if slices.Contains(tried, p.ID) {
			continue
		}
		switch p.admit(now) {
		case admitted:
			return p, admitted
		case full:
			best = full
		}
	}
	return nil, best
}
