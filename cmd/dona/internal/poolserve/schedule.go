package poolserve

import (
	"time"

	"github.com/dodona-project/dodona/host/pool/proxylist"
	"github.com/dodona-project/dodona/internal/spec/proxycheck"
)

// schedule decides which entries of a list are checked next, by the rules of package
// proxycheck. The caller enforces the overall concurrency.
type schedule struct {
	adaptive bool
	vendors  map[string]*vendor // by host name
	ready    []task             // within their vendor's limits
	total    int
	progress func(string)
}

// task is a check that starts after a delay.
type task struct {
	proxylist.Entry
	delay time.Duration
}

// vendor holds the checks of one host name. They run in rounds: first every entry, and then
// those that were rejected.
type vendor struct {
	window proxycheck.Window
	block  block
	queues map[string]*queue // by address; a round of repeats has one for all addresses

	// Of the current round.
	limit      int // 0 in the first round
	unfinished int
	inFlight   int
	peak       int
	accepted   int
	rejected   []checked
	queueing   bool // some of those timed out, perhaps in the vendor's queue
}

type queue struct {
	waiting  []proxylist.Entry
	released int // ready or in flight
	total    int
}

func newSchedule(entries []proxylist.Entry, adaptive bool, progress func(string)) *schedule {
	s := &schedule{adaptive: adaptive, vendors: map[string]*vendor{}, total: len(entries), progress: progress}
	for _, e := range entries {
		if s.vendors[e.Host] == nil {
			s.vendors[e.Host] = &vendor{queues: map[string]*queue{}}
		}
		s.add(s.vendors[e.Host], e)
	}
	return s
}

func (v *vendor) queueOf(e proxylist.Entry) *queue {
	key := ""
	if v.limit == 0 {
		key = e.Address()
	}
	if v.queues[key] == nil {
		v.queues[key] = &queue{}
	}
	return v.queues[key]
}

func (s *schedule) add(v *vendor, e proxylist.Entry) {
	v.unfinished++
	q := v.queueOf(e)
	q.waiting = append(q.waiting, e)
	q.total++
	s.release(v, q)
}

// release makes as many waiting entries ready as their limit allows.
func (s *schedule) release(v *vendor, q *queue) {
	n := len(q.waiting)
	if v.limit > 0 {
		n = min(n, v.limit-q.released)
	} else if s.adaptive {
		n = min(n, max(v.window.Limit()-q.released, 0))
	}
	for _, e := range q.waiting[:n] {
		s.ready = append(s.ready, task{Entry: e})
	}
	q.waiting = q.waiting[n:]
	q.released += n
}

// start returns the next entry to check, if one is ready.
func (s *schedule) start() (task, bool) {
	if len(s.ready) == 0 {
		return task{}, false
	}
	e := s.ready[0]
	s.ready = s.ready[1:]
	v := s.vendors[e.Host]
	v.inFlight++
	v.peak = max(v.peak, v.inFlight)
	return e, true
}

// finish records a result, and returns the results that are now final.
func (s *schedule) finish(c checked) (final []checked) {
	v := s.vendors[c.Host]
	outcome := proxycheck.Outcome{Result: c.reply.Result, Class: c.reply.ErrorClass, Status: c.reply.Status, Latency: c.latency}
	v.inFlight--
	if v.block.controls > 0 {
		return s.finishControl(v, outcome)
	}
	if outcome.Passed() {
		v.block.addPassed(c.Entry)
	}
	v.unfinished--
	v.window = v.window.After(outcome)
	if outcome.Accepted() {
		v.accepted++
	}
	q := v.queueOf(c.Entry)
	// An explicit concurrency skips the window, which protects a vendor that queues connections.
	unprotected := !s.adaptive && v.limit == 0
	crowded := min(q.total, v.peak) > proxycheck.MinWindow
	queued := unprotected && crowded && outcome.TimedOut()
	v.queueing = v.queueing || queued
	if outcome.Rejected() || queued {
		v.rejected = append(v.rejected, c)
	} else {
		final = append(final, c)
	}
	q.released--
	s.release(v, q)
	if v.unfinished == 0 {
		final = append(final, s.endRound(v)...)
	}
	return final
}

// endRound starts a round for the rejected checks, or returns them if their rejections count.
func (s *schedule) endRound(v *vendor) (final []checked) {
	allRejected := v.accepted == 0 && len(v.rejected) > 0
	if allRejected && len(v.block.passed) > 0 {
		return s.startControl(v)
	}
	limit := proxycheck.RepeatLimit(v.peak, v.limit)
	if limit == 0 || v.accepted == 0 {
		return v.rejected
	}
	if v.limit > 0 { // the vendor has a limit, and this round has measured it
		limit = min(limit, max(v.accepted, proxycheck.MinWindow))
	}
	if v.queueing {
		limit = min(limit, proxycheck.MinWindow)
	}
	s.repeatRejected(v, limit)
	return nil
}

// repeatRejected starts a round with at most limit checks in flight.
func (s *schedule) repeatRejected(v *vendor, limit int) {
	rejected := v.rejected
	*v = vendor{limit: limit, block: v.block, queues: map[string]*queue{}}
	for _, c := range rejected {
		s.add(v, c.Entry)
	}
}
