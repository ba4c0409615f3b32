package report

import (
	"context"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/backoff"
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
	due := false
	for _, q := range r.rings {
		lost := uint64(0)
		r.mu.Lock()
		empty, prompt := r.next.items() == 0, r.next.prompt
		for range ringSize {
			e := q.next()
			if e == nil {
				break
			}
			events++
			r.next.prompt = r.next.prompt || !r.delay.covers(e)
			lost += r.next.add(e, now)
			q.release(e)
		}
		due = due || empty && r.next.items() > 0 || r.next.prompt != prompt || r.next.half()
		r.mu.Unlock()
		if lost > 0 {
			r.dropped.Add(lost)
		}
	}
	if due {
		signal(r.due)
	}
	return events
}

// send delivers one batch after the other.
func (r *Reporter) send() {
	defer close(r.sent)
	var sequence uint64
	var announced uint64 // of Stats.Dropped
	for {
		closing := false
		select {
		case <-r.due:
		case <-r.closing:
			closing = true
		}
		if !closing {
			closing = r.gatherMore()
		}
		if closing {
			<-r.folded
		} else {
			r.drain() // a call that is no longer open must have its outcome in this batch
		}
		if batch := r.take(); batch != nil {
			// The host records a skipped number as a gap, once it has seen this reporter.
			if sequence > 0 && len(batch.Audits) > 0 && r.gap.Swap(false) {
				sequence++
			}
			sequence++
			batch.Sequence = sequence
			batch.ReporterId, _ = r.ID()
			dropped := r.Stats().Dropped
			batch.Dropped, announced = dropped-announced, dropped
			if r.deliver(batch) {
				sequence = 0 // under a new id
			}
			r.mu.Lock()
			r.unacked = false
			r.mu.Unlock()
		}
		if closing {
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

// take ends the gathering of a batch; nil when there is nothing to say.
func (r *Reporter) take() *donav1.StatsBatch {
	uses, rehearsals := r.takeUses(), r.rehearsals.take()
	r.mu.Lock()
	problems := r.takeProblems()
	g := r.next
	applied := r.applied
	open := r.takeOpen(maxItems - maxApplied - g.items())
	r.urgent, r.taken = false, time.Now()
	r.unacked = g.items()+len(applied)+len(open) > 0
	if !r.unacked && len(uses)+len(problems)+len(rehearsals) == 0 {
		r.mu.Unlock()
		return nil
	}
	delayed := !g.prompt && r.delay.services != nil
	r.next, r.applied = r.emptyGather(), map[string]standing{}
	r.mu.Unlock()
	if g.gap {
		r.gap.Store(true)
	}
	b := &donav1.StatsBatch{Open: open, FlagUses: uses, RoutingProblems: problems, Rehearsals: rehearsals, AcceptsDelay: r.cfg.AcceptDelay, Delayed: delayed}
	busy := g.items() >= busyItems
	g.fill(b, r.cfg.Caller)
	if busy {
		g.reset()
		r.spare = g
	}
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
	return b
}

// tellPause is the least time between two warnings of what a host did not count.
const tellPause = time.Minute

// sendTimeout bounds one attempt.
const sendTimeout = 10 * time.Second

// outageRetry limits the backoff while hosts or their store are unavailable, because
// rollouts and statistics wait for reports. An overloaded host gets the full backoff.
const outageRetry = 5 * time.Second

// deliver sends a batch until a host answered it, one way or the other. The fence
// of a reporter may turn against it (another process with its id, a host that
// forgot): then it goes on under a new id, and deliver returns true.
func (r *Reporter) deliver(b *donav1.StatsBatch) (renamed bool) {
	retry := backoff.Backoff{Random: r.cfg.Random}
	merged := mergedExposures(b)
	items := merged + uint64(len(b.Calls)+len(b.Abandoned)+len(b.Exposures)+len(b.Audits))
	overdue := time.AfterFunc(unansweredAfter, func() { r.unanswered.Store(true) })
	defer overdue.Stop()
	lose := func(why error) {
		r.unanswered.Store(true)
		r.dropped.Add(items)
		if items > 0 || len(b.Applied)+len(b.Open) > 0 { // flag uses are best effort
			r.cfg.Log.Warn("report lost", "items", items, "sequence", b.Sequence, "error", why)
		}
	}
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
				r.cfg.Log.Warn("host dropped report items; check for a long outage, clock skew, or a deleted service or variant", "items", lost, "of", items)
			}
			return false
		}
		if r.sendCtx.Err() != nil {
			lose(context.Cause(r.sendCtx))
			return false
		}
		switch status.Code(err) {
		case codes.Aborted, codes.AlreadyExists:
			r.newID()
			lose(err)
			return true
		// Unauthenticated is retried: the next connection has the renewed certificate.
		case codes.InvalidArgument, codes.PermissionDenied, codes.Unimplemented, codes.FailedPrecondition:
			lose(err)
			return false
		case codes.Unavailable:
			retry.Max = outageRetry
		default:
			retry.Max = 0
		}
		if dropped := r.Stats().Dropped - droppedBefore; dropped > 0 && time.Since(r.warnedFull) >= tellPause {
			r.warnedFull = time.Now()
			r.cfg.Log.Warn("dropping report items until a host accepts reports again", "dropped", dropped, "error", err)
		}
		if b.Delayed { // prompt retries would multiply the load on a host that is already in trouble
			r.await(time.Duration((0.5+r.cfg.Random()/2)*float64(maxDelay)), func() bool { return r.next.prompt || r.next.half() })
			signal(r.due) // await may have consumed it
		}
		if !r.pause(retry.Next(false)) {
			lose(context.Cause(r.sendCtx))
			return false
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
