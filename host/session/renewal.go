package session

import (
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/store"
)

// renewal is one heartbeat on its way to the store.
type renewal struct {
	stream   *Stream
	report   Report
	payload  proto.Message
	mayDefer bool

	result   string    // the metric's label
	deferred *deferred // set if the lease was not written
}

// deferred is a renewal that exists only in memory. A busy host does not write a lease
// whose load is unchanged until its stored deadline is near. That is safe because only
// the serving host expires a lease, and it uses the later of the two deadlines.
type deferred struct {
	deadlineMs           int64
	sequence, heartbeats uint64
}

func (one *renewal) apply(tx store.Tx) error {
	r := one.stream.registry
	l, err := one.stream.load(tx)
	if err != nil || l == nil {
		one.result = "late"
		return err
	}
	if d := one.stream.deferred.Load(); d != nil {
		l.Sequence, l.Heartbeats = max(l.Sequence, d.sequence), max(l.Heartbeats, d.heartbeats)
	}
	if one.report.Sequence != 0 && one.report.Sequence <= l.Sequence {
		one.result = "replayed"
		return nil
	}
	one.result, one.deferred = "renewed", nil
	margin := r.rules.Heartbeat / 2
	if r.shared { // other hosts should never find a live lease overdue
		margin += r.rules.Heartbeat
	}
	canWait := one.mayDefer && !l.Detached && l.DeadlineMs > tx.Now().Add(margin).UnixMilli()
	utilization, inFlight, capacity := l.Utilization, l.InFlight, l.Capacity
	take(l, one.report)
	l.Heartbeats++
	l.Detached = false
	l.DeadlineMs = tx.Now().Add(r.rules.TTL()).UnixMilli()
	if canWait && l.Utilization == utilization && l.InFlight == inFlight && l.Capacity == capacity {
		one.deferred = &deferred{l.DeadlineMs, l.Sequence, l.Heartbeats}
	} else if err := saveLease(tx, l); err != nil {
		return err
	}
	return r.plane.Beat(tx, l, one.payload)
}

// deadline returns when a lease with the given stored deadline really expires.
func (r *Registry) deadline(n name, storedMs int64) int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	if s := r.streams[n]; s != nil {
		if d := s.deferred.Load(); d != nil {
			return max(storedMs, d.deadlineMs)
		}
	}
	return storedMs
}
