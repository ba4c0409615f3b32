package report

import (
	"context"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/process/backoff"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// The queues are emptied every foldEvery under heavy traffic. With fewer than fewEvents
// per round, waking up costs more than the events do, so rounds are further apart.
// Without traffic the goroutine sleeps.
const (
	foldEvery     = 10 * time.Millisecond
	slowFoldEvery = 200 * time.Millisecond
	fewEvents     = 16
)

// fold empties the queues into the batch that gathers.
func (r *Reporter) fold() {
	defer close(r.folded)
	timer := time.NewTimer(foldEvery)
	defer timer.Stop()
	for pause := foldEvery; ; {
		switch events := r.drain(); {
		case events >= fewEvents:
			pause = foldEvery
		case events > 0:
			pause = min(2*pause, slowFoldEvery)
		default:
			// Sleep, unless something came between looking and saying so.
			r.asleep.Store(true)
			if r.drain() > 0 && r.asleep.CompareAndSwap(true, false) {
				continue
			}
			select {
			case <-r.wake:
				signal(r.due)
			case <-r.closing:
				r.drain()
				return
			}
		}
		if slow := pause > foldEvery; slow != r.slow.Load() {
			r.slow.Store(slow)
		}
		timer.Reset(pause)
		select {
		case <-timer.C:
		case <-r.hurry:
		case <-r.closing:
			r.drain()
			return
		}
	}
}

// drain takes in all that is queued and returns the number of events. It wakes the
// sender for the first item of a batch, for one that ends a delay, and when the batch is half full.
func (r *Reporter) drain() (events int) {
	now := time.Now()
	due, complete := false, true
	for _, q := range r.rings {
		claimed := q.write.Load()
		r.mu.Lock()
		empty, prompt := r.next.items() == 0, r.next.prompt
		for range ringSize {
			e := q.next()
			if e == nil {
				break
			}
			events++
			r.absorb(e, now)
			q.release(e)
		}
		// A writer that has not filled its slot yet holds back the events behind it.
		complete = complete && q.read >= claimed
		if complete && q == r.rings[rings-1] && now.After(r.through) {
			r.through = now
		}
		due = due || empty && r.next.items() > 0 || r.next.prompt != prompt || r.next.half()
		r.mu.Unlock()
	}
	if due {
		signal(r.due)
	}
	return events
}

// send delivers one batch after the other.
func (r *Reporter) send() {
	defer close(r.sent)
	defer r.finish()
	for {
		select {
		case <-r.due:
		case <-r.closing:
			return
		}
		if r.gatherMore() {
			return
		}
		r.drain() // a call that is no longer open must have its outcome in this batch
		r.take()
		if !r.flush() {
			return
		}
	}
}

// busyItems is the size from which a batch's memory is reused. Smaller batches release it.
const busyItems = 64

func (r *Reporter) emptyGather() *gather {
	g := r.spare
	if g == nil {
		return newGather()
	}
	r.spare = nil
	return g
}

// take ends the gathering of a batch and queues it, unless there is nothing to say.
func (r *Reporter) take() {
	uses, rehearsals := r.takeUses(), r.rehearsals.take()
	r.mu.Lock()
	problems := r.takeProblems()
	g, full := r.next, r.takeFull()
	if r.ending {
		g = r.last // later calls are not part of the account
	} else {
		g.mark = r.mark()
	}
	applied := r.applied
	open := r.takeOpen(maxItems - maxApplied - g.items())
	required := r.accountDue || len(full) > 0 || g.mark.lostCalls > r.account.last.lostCalls
	r.urgent, r.accountDue, r.taken = false, false, time.Now()
	r.scheduleAccount()
	if len(r.open) > 0 {
		r.openTimer.Reset(openRefresh)
	}
	r.unacked = r.unacked || g.items()+len(applied)+len(open) > 0
	if !required && g.items()+len(applied)+len(open)+len(uses)+len(problems)+len(rehearsals) == 0 {
		r.mu.Unlock()
		return
	}
	delayed := !g.prompt && r.delay.services != nil
	r.next, r.applied = r.emptyGather(), map[string]standing{}
	r.backlog++
	r.mu.Unlock()
	for _, older := range full {
		r.enqueueGathered(&donav1.StatsBatch{}, older)
	}
	b := &donav1.StatsBatch{Open: open, FlagUses: uses, RoutingProblems: problems, Rehearsals: rehearsals, Delayed: delayed}
	r.addApplied(b, applied)
	busy := g.items() >= busyItems
	r.enqueueGathered(b, g)
	if r.ending {
		r.last = newGather()
		r.last.mark = g.mark
	} else if busy {
		g.reset()
		r.spare = g
	}
}

// addApplied leaves the versions that do not fit for the next batch.
func (r *Reporter) addApplied(b *donav1.StatsBatch, applied map[string]standing) {
	for service, told := range applied {
		if len(b.Applied)+len(told) > maxApplied {
			r.mu.Lock()
			for _, a := range r.applied[service] {
				told = told.then(a)
			}
			r.applied[service] = told
			r.mu.Unlock()
			r.endDelay()
			continue
		}
		b.Applied = append(b.Applied, told...)
	}
}

// tellPause is the least time between two warnings of what a host did not count.
const tellPause = time.Minute

// sendTimeout bounds one attempt.
const sendTimeout = 10 * time.Second

// outageRetry limits the backoff while hosts or their store are unavailable, because
// rollouts and statistics wait for reports. An overloaded host gets the full backoff.
const outageRetry = 5 * time.Second

// delivery is how the attempts to send a batch ended.
type delivery uint8

const (
	answered delivery = iota // a host has counted or rejected it
	fenced                   // the hosts refuse the reporter's ID, which another process may be using
	timeUp
)

func countItems(b *donav1.StatsBatch) uint64 {
	return mergedExposures(b) + uint64(len(b.Calls)+len(b.Abandoned)+len(b.Exposures)+len(b.Audits))
}

// lose gives up a batch. Its calls remain in the account.
func (r *Reporter) lose(b *donav1.StatsBatch, why error) {
	items := countItems(b)
	r.unanswered.Store(true)
	r.dropped.Add(items)
	if items > 0 || len(b.Applied)+len(b.Open) > 0 { // flag uses are best effort
		r.cfg.Log.Warn("report lost", "items", items, "sequence", b.Sequence, "error", why)
	}
}

// deliver sends a batch until a host has answered, or Close has no time left.
func (r *Reporter) deliver(b *donav1.StatsBatch) delivery {
	if r.sendCtx.Err() != nil {
		return timeUp
	}
	retry := backoff.Backoff{Random: r.cfg.Random}
	items := countItems(b)
	overdue := time.AfterFunc(unansweredAfter, func() { r.unanswered.Store(true) })
	defer overdue.Stop()
	droppedBefore := r.Stats().Dropped
	for try := 0; ; try++ {
		ctx, cancel := context.WithTimeout(r.sendCtx, sendTimeout)
		ack, err := r.cfg.Send(ctx, try, b)
		cancel()
		if err == nil {
			r.noteAttended(b, ack)
			r.noteDelay(b, ack)
			lost := min(uint64(ack.GetDropped()), items)
			r.reported.Add(items - lost)
			r.dropped.Add(lost)
			if now := time.Now(); lost > 0 && now.Sub(r.told) >= tellPause {
				r.told = now
				r.cfg.Log.Warn("host dropped report items; check for a long outage, clock skew, lost access, or a deleted service or variant", "items", lost, "of", items)
			}
			return answered
		}
		if r.sendCtx.Err() != nil {
			return timeUp
		}
		switch status.Code(err) {
		case codes.Aborted, codes.AlreadyExists:
			r.lose(b, err)
			return fenced
		// Unauthenticated is retried: the next connection has the renewed certificate.
		case codes.InvalidArgument, codes.PermissionDenied, codes.Unimplemented, codes.FailedPrecondition:
			r.lose(b, err)
			return answered
		case codes.Unavailable:
			retry.Max = outageRetry
		default:
			retry.Max = 0
		}
		if dropped := r.Stats().Dropped - droppedBefore; dropped > 0 && time.Since(r.warnedFull) >= tellPause {
			r.warnedFull = time.Now()
			r.cfg.Log.Warn("dropping report items until a host accepts reports again", "dropped", dropped, "error", err)
		}
		if try > 0 || r.unanswered.Load() { // one quick failure is only a change of hosts
			r.saveDuringOutage()
		}
		if b.Delayed { // prompt retries would multiply the load on a host that is already in trouble
			r.await(time.Duration((0.5+r.cfg.Random()/2)*float64(maxDelay)), func() bool { return r.next.prompt || r.next.half() })
			signal(r.due) // await may have consumed it
		}
		if !r.pause(retry.Next(false)) {
			return timeUp
		}
	}
}

// closingRetry is how often a report is tried when there is little time left.
const closingRetry = 250 * time.Millisecond

// pause waits before the next attempt, less when a host is known to be there or
// the reporter closes. It reports whether there is time for another attempt.
func (r *Reporter) pause(d time.Duration) bool {
	closing := r.closing
	select {
	case <-closing:
		d, closing = min(d, closingRetry), nil
	default:
	}
	wait := time.NewTimer(d)
	defer wait.Stop()
	select {
	case <-wait.C:
	case <-r.there:
	case <-closing:
	case <-r.sendCtx.Done():
	}
	return r.sendCtx.Err() == nil
}
