package session

import (
	"context"
	"strings"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A SteadyPlane can tell when further heartbeats would change nothing. A busy host then
// renews the lease without reading it or calling the plane.
type SteadyPlane interface {
	Plane
	// Routine reports whether a payload announces nothing beyond its Report.
	Routine(payload proto.Message) bool
	// BeatSteady is Beat. steady means that routine heartbeats with the same Report will
	// write nothing, however much time passes, until WatchInputs names the lease.
	BeatSteady(tx store.Tx, lease *statev1.Lease, payload proto.Message) (steady bool, err error)
	// WatchInputs collects "scope/id" for each lease that is replaced or ended, or for
	// which a record that Beat reads is written.
	WatchInputs(ctx context.Context) *store.Changes
}

// steadyLease is the last heartbeat that was checked against the store, if it changed nothing.
type steadyLease struct {
	report   Report // without its sequence
	storedMs int64  // the deadline in the store
	poll     uint64 // the last poll before the check
}

// inputs tracks the writes that invalidate a steadyLease. It is polled before each batch.
type inputs struct {
	mu      sync.Mutex
	changes *store.Changes // nil invalidates everything at each poll
	polls   uint64
	allAt   uint64 // the last poll that invalidated everything
}

// A poll is the state of inputs at the start of a batch.
type poll struct{ number, allAt uint64 }

func (r *Registry) watchInputs(ctx context.Context) {
	if r.steady == nil {
		return
	}
	changes := r.steady.WatchInputs(ctx)
	r.inputs.mu.Lock()
	defer r.inputs.mu.Unlock()
	r.inputs.changes = changes
}

func (r *Registry) pollInputs() poll {
	in := &r.inputs
	in.mu.Lock()
	defer in.mu.Unlock()
	in.polls++
	names, all := in.changes.Take()
	if all {
		in.allAt = in.polls
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, changed := range names {
		scope, id, _ := strings.Cut(changed, "/")
		if s := r.streams[name{r.name, scope, id}]; s != nil {
			s.changedAt.Store(in.polls)
		}
	}
	return poll{in.polls, in.allAt}
}

// repeat renews the lease in memory if the heartbeat is known to change nothing.
func (one *renewal) repeat(nowMs int64) bool {
	s, r := one.stream, one.stream.registry
	last, d := s.steady, s.deferred.Load()
	if !one.mayDefer || last == nil || d == nil || last.poll < max(one.poll.allAt, s.changedAt.Load()) {
		return false
	}
	deadline := nowMs + r.rules.TTL().Milliseconds()
	if d.deadlineMs <= nowMs || last.storedMs < deadline {
		return false
	}
	sequence := one.report.Sequence
	if sequence != 0 && sequence <= d.sequence || one.report.load() != last.report || !r.steady.Routine(one.payload) {
		return false
	}
	one.result, one.steady = "renewed", last
	one.deferred = &deferred{deadline, max(d.sequence, sequence), d.heartbeats + 1}
	return true
}

// load returns the report without its sequence.
func (rep Report) load() Report {
	rep.Sequence = 0
	return rep
}
