package report

import (
	"context"
	"errors"
	"fmt"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// errGaveUp ends retries when Close has no time left.
var errGaveUp = errors.New("no host acknowledged the last report in time")

// Unfinished is a number of calls to one endpoint that have no outcome yet.
type Unfinished struct {
	Program  *decide.Program
	Endpoint int32
	Calls    int64
}

// WithholdFinal makes Close leave the account open, because calls may go on.
func (r *Reporter) WithholdFinal() { r.withheld.Store(true) }

// Close sends what was noted before it and then the final batch, until ctx ends. It saves the rest
// for a successor. What is noted afterwards is dropped. Without boundaries, flag uses and the final
// batch delay it by at most closingRetry, and losing them is no error.
func (r *Reporter) Close(ctx context.Context) error {
	r.closeOnce.Do(func() { close(r.closing) })
	<-r.folded
	bestEffort := r.onlyUsesLeft() && !r.HasBoundaries()
	if bestEffort {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, closingRetry)
		defer cancel()
	}
	select {
	case <-r.sent:
	case <-ctx.Done():
	}
	r.sendCancel(errGaveUp)
	<-r.sent
	r.relaying.Wait()
	r.accountTimer.Stop()
	r.openTimer.Stop()
	r.cfg.Unsent.Close()
	if bestEffort {
		return nil
	}
	return r.undelivered
}

// finish is the sender's last step.
func (r *Reporter) finish() {
	<-r.folded
	bounded := r.HasBoundaries()
	r.ending = true
	r.takeLast(bounded)
	delivered := r.flush()
	if r.begun.Load() && !r.withheld.Load() {
		final := &donav1.StatsBatch{Account: r.describe()}
		final.Account.State = donav1.CallAccount_STATE_SHUT_DOWN
		r.enqueue(final, r.last.mark)
		if delivered && bounded {
			delivered = r.flush()
		} else if delivered && r.cfg.Connected() {
			r.tryFinal(final)
		}
	}
	kept := r.saveQueue()
	for _, q := range r.queue {
		if !q.saved {
			r.lose(q.StatsBatch, errGaveUp)
		}
	}
	switch {
	case delivered:
	case kept:
		r.undelivered = fmt.Errorf("report: %w; the next caller that uses the disk cache will send it", errGaveUp)
	default:
		r.undelivered = fmt.Errorf("report: %w", errGaveUp)
	}
}

// tryFinal makes one short attempt. The hosts need the final batch only if a boundary is defined later.
func (r *Reporter) tryFinal(final *donav1.StatsBatch) {
	ctx, cancel := context.WithTimeout(r.sendCtx, closingRetry)
	defer cancel()
	if _, err := r.cfg.Send(ctx, 0, final); err == nil {
		r.dequeue()
	}
}

// takeLast queues all that is left. Calls that are still in flight count, without an outcome.
func (r *Reporter) takeLast(bounded bool) {
	// With boundaries no call begins any more, so the rings become empty. A call that ends between
	// the drain and the count would be in neither.
	const patience = 100 * time.Millisecond
	late := time.Now().Add(patience)
	var unfinished []Unfinished
	for {
		r.drain()
		r.mu.Lock()
		if r.cfg.Unfinished != nil {
			unfinished = r.cfg.Unfinished()
		}
		if !bounded || r.ringsEmpty() {
			break
		}
		if time.Now().After(late) {
			r.WithholdFinal()
			break
		}
		r.mu.Unlock()
		time.Sleep(time.Millisecond)
	}
	for _, u := range unfinished {
		var e event
		e.setUncounted(u.Program, u.Endpoint)
		for range u.Calls {
			r.absorb(&e, time.Now())
		}
	}
	r.next.mark = r.mark()
	r.last, r.next = r.next, newGather()
	r.mu.Unlock()

	r.take()
	for len(r.queue) < 2*maxBacklog && r.hasLeftovers() {
		r.take()
	}
}

// hasLeftovers reports whether the latest batch had no room for something that is sent only once.
func (r *Reporter) hasLeftovers() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.applied)+len(r.ended) > 0
}
