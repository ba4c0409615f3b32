package report

import (
	"math/bits"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	// maxBacklog is how many batches can wait for a host. Beyond that, calls are dropped.
	maxBacklog = 64
	// saveEvery is the least time between two saves during an outage.
	saveEvery = 5 * time.Second
)

// queued is a numbered batch that no host has acknowledged.
type queued struct {
	*donav1.StatsBatch
	mark  mark
	saved bool
}

// absorb adds an event to the batch that gathers. The caller holds r.mu.
func (r *Reporter) absorb(e *event, now time.Time) {
	isCall := e.view == nil
	if isCall && r.next.callItems() >= maxCalls {
		r.makeRoom()
	}
	r.next.prompt = r.next.prompt || !r.delay.covers(e)
	lost := r.next.add(e, now)
	if lost == 0 {
		return
	}
	r.dropped.Add(lost)
	if isCall {
		r.lostCalls.Add(lost)
	}
}

// makeRoom merges the calls of a full batch. If that frees too little, it begins another batch.
func (r *Reporter) makeRoom() {
	g := r.next
	if !g.crowded {
		mergeByMinute(g.calls)
		mergeByMinute(g.failures)
		g.crowded = g.callItems() > maxCalls/2
	}
	if g.crowded && r.backlog+len(r.full) < maxBacklog {
		g.mark = r.mark()
		r.full, r.next = append(r.full, g), newGather()
		r.urgent = true
		signal(r.due)
	}
}

// mergeByMinute drops routes and latencies, except for a rough wait of abandoned calls. Merged
// calls get the latest of their times: an earlier one could precede a rule that they broke.
func mergeByMinute(calls map[callKey]*uint32) {
	type sum struct {
		count  uint32
		latest int64
	}
	sums := map[callKey]sum{}
	for k, n := range calls {
		second := k.second
		k.second, k.route = second/60, ""
		if k.abandoned && k.latency > 0 {
			k.latency = 1 << (bits.Len64(k.latency) - 1)
		} else {
			k.latency = 0
		}
		sums[k] = sum{sums[k].count + *n, max(sums[k].latest, second)}
	}
	clear(calls)
	for k, s := range sums {
		k.second = s.latest
		calls[k] = new(s.count)
	}
}

// enqueue numbers a batch and appends it to the queue. Only the sender calls it.
func (r *Reporter) enqueue(b *donav1.StatsBatch, at mark) {
	r.removeDraft() // b has its calls
	// The host records a skipped number as a gap, once it has seen this reporter.
	if r.account.sequence > 0 && len(b.Audits) > 0 && r.gap.Swap(false) {
		r.account.sequence++
	}
	if b.Account == nil {
		b.Account = r.describe()
	}
	r.account.enter(b, at)
	r.queue = append(r.queue, &queued{StatsBatch: b, mark: at})
}

// enqueueGathered completes b with the items of g.
func (r *Reporter) enqueueGathered(b *donav1.StatsBatch, g *gather) {
	if g.gap {
		r.gap.Store(true)
	}
	b.AcceptsDelay = r.cfg.AcceptDelay
	g.fill(b, r.cfg.Caller)
	r.enqueue(b, g.mark)
}

// takeFull returns the batches that were full before they were due. The caller holds r.mu.
func (r *Reporter) takeFull() []*gather {
	full := r.full
	r.full = nil
	r.backlog += len(full)
	r.unacked = r.unacked || len(full) > 0
	return full
}

// flush delivers the queue in order, and reports whether there was time for all of it.
func (r *Reporter) flush() bool {
	for len(r.queue) > 0 {
		head := r.queue[0]
		result := r.deliver(head.StatsBatch)
		if result == timeUp {
			return false
		}
		r.dequeue()
		if result == fenced && !isFinal(head.StatsBatch) {
			r.rename(head)
		}
		r.mu.Lock()
		r.backlog = len(r.queue)
		r.unacked = r.unacked && len(r.queue) > 0
		r.mu.Unlock()
	}
	return true
}

// dequeue removes the first batch, also from the disk.
func (r *Reporter) dequeue() {
	head := r.queue[0]
	r.queue[0], r.queue = nil, r.queue[1:]
	if head.saved {
		r.cfg.Unsent.Remove(head.StatsBatch)
	}
	if isFinal(head.StatsBatch) {
		r.cfg.Unsent.Forget(head.ReporterId)
	}
}

// rename ends the account with the batch that the hosts refused, and moves the queue to a new one.
func (r *Reporter) rename(refused *queued) {
	waiting := r.queue
	r.queue = nil
	r.account = account{id: r.newID(), started: refused.mark.through, last: refused.mark}
	if r.begun.Load() {
		r.queue = []*queued{{StatsBatch: endAfter(refused.StatsBatch, donav1.CallAccount_STATE_SHUT_DOWN)}}
		r.createMarker(r.account.id, r.account.started)
	}
	r.removeDraft()
	for _, q := range waiting {
		if q.saved {
			r.cfg.Unsent.Remove(q.StatsBatch)
		}
		q.Account.PreviousThroughUnixMs = 0
		r.enqueue(q.StatsBatch, q.mark)
	}
}

// saveDuringOutage writes the queue to disk, and a draft of the batch that gathers.
func (r *Reporter) saveDuringOutage() {
	if r.cfg.Unsent == nil || time.Since(r.savedAt) < saveEvery {
		return
	}
	r.savedAt = time.Now()
	if r.ending {
		r.saveQueue()
		return
	}
	r.drain()
	draft := &donav1.StatsBatch{Account: r.describe()}
	r.mu.Lock()
	full, at := r.takeFull(), r.mark()
	r.next.fillCalls(draft, r.cfg.Caller)
	draft.Audits = r.next.auditItems()
	draft.Open = r.peekOpen(maxItems - len(draft.Audits) - r.next.callItems())
	r.mu.Unlock()
	for _, g := range full {
		r.enqueueGathered(&donav1.StatsBatch{}, g)
	}
	isEmpty := len(draft.Calls)+len(draft.Abandoned)+len(draft.Audits)+len(draft.Open) == 0
	if !r.saveQueue() || isEmpty {
		return
	}
	tentative := r.account
	tentative.enter(draft, at)
	if r.save(draft) {
		r.draft = &donav1.StatsBatch{ReporterId: draft.ReporterId, Sequence: draft.Sequence}
	}
}

// saveQueue reports whether the whole queue is on disk. It goes on after a failure, because the
// account of a later batch shows what is missing.
func (r *Reporter) saveQueue() (complete bool) {
	complete = true
	for _, q := range r.queue {
		q.saved = q.saved || r.save(q.StatsBatch)
		complete = complete && q.saved
	}
	return complete
}

func (r *Reporter) save(b *donav1.StatsBatch) bool {
	if r.cfg.Unsent == nil {
		return false
	}
	err := r.cfg.Unsent.Save(b)
	if err != nil && time.Since(r.warnedDisk) >= tellPause {
		r.warnedDisk = time.Now()
		r.cfg.Log.Warn("failed to keep unsent reports on disk", "error", err)
	}
	return err == nil
}

func (r *Reporter) removeDraft() {
	if r.draft != nil {
		r.cfg.Unsent.Remove(r.draft)
		r.draft = nil
	}
}
