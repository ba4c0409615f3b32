package session

import (
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// renewal is one heartbeat on its way to the store.
type renewal struct {
	stream   *Stream
	report   Report
	payload  proto.Message
	mayDefer bool
	poll     poll // of its batch

	result   string       // the metric's label
	deferred *deferred    // set if the stored lease is not exact
	steady   *steadyLease // set if the next heartbeat may skip the store
	err      error        // of a batched heartbeat
}

// deferred is a renewal that exists only in memory. A busy host stores a deadline that
// is several renewals ahead, and rewrites the lease only when its load changes or the real
// deadline would pass the stored one. Only the serving host expires a lease, and it uses
// the real deadline.
type deferred struct {
	deadlineMs           int64
	sequence, heartbeats uint64
}

func (one *renewal) apply(tx store.Tx) error {
	if one.repeat(tx.Now().UnixMilli()) {
		return nil
	}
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
	one.result, one.deferred, one.steady = "renewed", nil, nil
	deadline, exact := tx.Now().Add(r.rules.TTL()).UnixMilli(), !one.mayDefer
	stored, covered := l.DeadlineMs, !l.Detached && l.DeadlineMs >= deadline
	utilization, inFlight, capacity := l.Utilization, l.InFlight, l.Capacity
	take(l, one.report)
	l.Heartbeats++
	l.Detached, l.DeadlineMs = false, deadline
	if !exact {
		one.deferred = &deferred{deadline, l.Sequence, l.Heartbeats}
		l.DeadlineMs = tx.Now().Add(r.horizon()).UnixMilli()
	}
	moved := l.Utilization != utilization || l.InFlight != inFlight || l.Capacity != capacity
	if exact || !covered || moved {
		stored = l.DeadlineMs
		if err := saveLease(tx, l); err != nil {
			return err
		}
	}
	if exact || moved || r.steady == nil {
		return r.plane.Beat(tx, l, one.payload)
	}
	steady, err := r.steady.BeatSteady(tx, l, one.payload)
	if steady {
		one.steady = &steadyLease{one.report.load(), stored, one.poll.number}
	}
	return err
}

// finish records the outcome of the transaction that ran apply.
func (one *renewal) finish(err error) error {
	s := one.stream
	if err != nil {
		s.steady = nil
		if one.deferred != nil && (errors.Is(err, store.ErrUnknown) || errors.Is(err, context.DeadlineExceeded)) {
			s.deferred.Store(one.deferred) // the distant deadline may have been stored
		}
		return err
	}
	s.registry.metrics.beats.WithLabelValues(one.result).Inc()
	switch one.result {
	case "late":
		s.stop(replacedOrGone())
		return s.Err()
	case "renewed":
		s.beats.Add(1)
		s.deferred.Store(one.deferred)
		s.steady = one.steady
	}
	return nil
}

// horizon is how far ahead a stored deadline may be. It ends before other hosts take
// over the leases of a host that died, so it does not delay their expiry.
func (r *Registry) horizon() time.Duration { return silentTTLs*r.rules.TTL() - r.rules.Heartbeat }

// deadline returns when a lease really expires.
func (r *Registry) deadline(l *statev1.Lease) int64 {
	if s := r.stream(name{r.name, l.Scope, l.Id}, l.Generation); s != nil && !l.Detached {
		if d := s.deferred.Load(); d != nil && d.heartbeats >= l.Heartbeats {
			return d.deadlineMs
		}
	}
	return l.DeadlineMs
}

// withDeferred adds the leases whose real deadline has passed to overdue index entries.
func (r *Registry) withDeferred(stored []store.Entry, now int64) []store.Entry {
	overdue := map[string]uint64{}
	r.mu.Lock()
	if now >= r.nextDeferred {
		r.nextDeferred = now + r.rules.TTL().Milliseconds()/2 // before any new renewal ends
		for _, s := range r.streams {
			if d := s.deferred.Load(); d != nil {
				r.nextDeferred = min(r.nextDeferred, d.deadlineMs)
				if d.deadlineMs <= now {
					overdue[s.name.member()] = uint64(d.deadlineMs)
				}
			}
		}
	}
	r.mu.Unlock()
	all := slices.DeleteFunc(slices.Clone(stored), func(e store.Entry) bool { return overdue[e.Member] != 0 })
	for member, deadline := range overdue {
		all = append(all, store.Entry{Member: member, Score: deadline})
	}
	slices.SortFunc(all, store.CompareEntries)
	return all
}

// dropDeferred forgets the overdue renewals of a scope, except those of the leases in
// kept. Their leases have ended or have moved to another stream.
func (r *Registry) dropDeferred(scope string, ids []string, kept map[string]uint64, now int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, id := range ids {
		if s := r.streams[name{r.name, scope, id}]; s != nil && kept[id] != s.generation {
			if d := s.deferred.Load(); d != nil && d.deadlineMs <= now {
				s.deferred.CompareAndSwap(d, nil)
			}
		}
	}
}
