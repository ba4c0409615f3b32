package client

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/dodona-project/dodona/internal/client/report"
	"github.com/dodona-project/dodona/internal/routing/plan"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// With boundaries, Close gives calls in flight finishWait to end, and abortWait after aborting them.
const (
	finishWait = 500 * time.Millisecond
	abortWait  = 100 * time.Millisecond
	finishPoll = 5 * time.Millisecond
)

// pickTargets knows every endpoint that may have calls in flight, also those that have left the
// snapshot. It adds no work to a pick.
type pickTargets struct {
	mu      sync.Mutex
	current *decide.Program
	removed map[*plan.Load]report.Unfinished
}

// update is called once picks use next. Service.acquire discards a pick that raced with that.
func (t *pickTargets) update(next *decide.Program) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if next == t.current {
		return
	}
	t.removed, t.current = t.busy(), next
	if len(t.removed) > 0 {
		for i := range int32(next.Endpoints() + next.Unlisted()) {
			delete(t.removed, next.Load(i))
		}
	}
}

// busy returns the endpoints with calls in flight. The caller holds t.mu.
func (t *pickTargets) busy() map[*plan.Load]report.Unfinished {
	busy := map[*plan.Load]report.Unfinished{}
	add := func(p *decide.Program, i int32) {
		if calls := p.Load(i).InFlight(); calls > 0 {
			busy[p.Load(i)] = report.Unfinished{Program: p, Endpoint: i, Calls: calls}
		}
	}
	for _, u := range t.removed {
		add(u.Program, u.Endpoint)
	}
	if p := t.current; p != nil {
		for i := range int32(p.Endpoints() + p.Unlisted()) {
			add(p, i)
		}
	}
	return busy
}

func (t *pickTargets) unfinished() []report.Unfinished {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Collect(maps.Values(t.busy()))
}

// unfinished returns the calls in flight to all services.
func (c *Client) unfinished() (all []report.Unfinished) {
	for _, s := range c.closing {
		all = append(all, s.targets.unfinished()...)
	}
	return all
}

// stopCalls makes the final report true: no call follows it, and none goes on outside a boundary.
func (c *Client) stopCalls() {
	c.stopped.Store(true)
	if c.awaitCalls(finishWait) {
		return
	}
	for _, s := range c.closing {
		s.calls.AbortAll()
	}
	if c.awaitCalls(abortWait) {
		return
	}
	for _, s := range c.closing {
		// The client cannot stop a call that the application makes itself, after Service.Pick.
		running := -s.calls.AbortAll()
		for _, u := range s.targets.unfinished() {
			running += u.Calls
		}
		if running > 0 && !s.calls.Confined() {
			c.opts.Log.Warn("sending no final report, because calls that may leave the boundary are still in flight", "service", s.name, "calls", running)
			c.reporter.WithholdFinal()
		}
	}
}

// awaitCalls reports whether all calls have ended in time.
func (c *Client) awaitCalls(patience time.Duration) bool {
	for late := time.Now().Add(patience); len(c.unfinished()) > 0; time.Sleep(finishPoll) {
		if time.Now().After(late) {
			return false
		}
	}
	return true
}
