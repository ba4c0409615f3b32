package session

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"
	"golang.org/x/time/rate"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
)

// A Stream is one client stream and its registration. Its methods may be called
// concurrently; End must be called once.
type Stream struct {
	registry   *Registry
	name       name
	generation uint64
	leaseID    string

	mu       sync.Mutex    // orders heartbeats and End
	limiter  *rate.Limiter // of heartbeats
	lastBeat time.Time     // includes rejected heartbeats
	overdue  time.Duration // how far the heartbeats that were read lag behind their schedule
	queued   *renewals     // the batch with the last heartbeat, if any

	beats    atomic.Uint64
	deferred atomic.Pointer[deferred] // nil if the stored lease is exact

	steady    *steadyLease  // used by one heartbeat at a time
	changedAt atomic.Uint64 // the last poll that invalidated steady

	once sync.Once
	done chan struct{}
	err  error // set before done is closed
}

func newStream(r *Registry, n name, l *statev1.Lease) *Stream {
	perSecond := max(10, 4/r.rules.Heartbeat.Seconds())
	return &Stream{
		registry: r, name: n, generation: l.GetGeneration(), leaseID: l.GetLeaseId(),
		limiter: rate.NewLimiter(rate.Limit(perSecond), int(2*perSecond)), lastBeat: time.Now(), done: make(chan struct{}),
	}
}

// LeaseID is told to the client.
func (s *Stream) LeaseID() string { return s.leaseID }

// Generation is the store revision of the registration.
func (s *Stream) Generation() uint64 { return s.generation }

// Done is closed when the stream has to end for a reason on the host's side: a
// newer registration took over, the lease expired, or the host drains.
func (s *Stream) Done() <-chan struct{} { return s.done }

// Err is nil until Done is closed, and then the refusal to answer with.
func (s *Stream) Err() error {
	select {
	case <-s.done:
		return s.err
	default:
		return nil
	}
}

func (s *Stream) stop(why *refusal.Error) {
	s.once.Do(func() {
		s.err = why
		close(s.done)
	})
}

// Beat renews the lease and hands payload to the plane. A sequence that is not
// newer than the last is ignored; 0 is always taken. Refusals: Exhausted when
// heartbeats come faster than the bound, Aborted when the lease is no longer this
// stream's; after either the stream has to end. Any other error is the store's:
// the lease stands, and the next heartbeat may work.
func (s *Stream) Beat(ctx context.Context, rep Report, payload proto.Message) error {
	one := &renewal{stream: s, report: rep, payload: payload}
	batch, err := s.submit(ctx, one)
	if batch == nil {
		return err
	}
	<-batch.done
	return one.err
}

// Submit is Beat without waiting for a heartbeat that a busy host batches. If such a
// heartbeat is rejected, Done is closed.
func (s *Stream) Submit(ctx context.Context, rep Report, payload proto.Message) error {
	_, err := s.submit(ctx, &renewal{stream: s, report: rep, payload: payload})
	return err
}

// submit stores a heartbeat, or returns the batch that will.
func (s *Stream) submit(ctx context.Context, one *renewal) (*renewals, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	s.awaitQueued()
	if err := s.Err(); err != nil {
		return nil, err
	}
	r := s.registry
	// An early heartbeat usually announces a drain or a failure.
	routine := now.Sub(s.lastBeat) >= r.rules.Heartbeat/2
	// Heartbeats that waited for a slow host or network arrive together, and are not a flood.
	s.overdue += now.Sub(s.lastBeat) - r.rules.Heartbeat
	wasDue := s.overdue >= 0
	s.overdue, s.lastBeat = max(s.overdue, 0), now
	if !wasDue && !s.limiter.AllowN(now, 1) {
		r.metrics.beats.WithLabelValues("flood").Inc()
		return nil, refusal.New(refusal.Exhausted, "heartbeats are too frequent: one every %s is expected, and the limit is %d per second", r.rules.Heartbeat, int(s.limiter.Limit()))
	}
	if routine && r.busy() {
		one.mayDefer = true
		s.queued = r.enqueue(one)
		return s.queued, nil
	}
	return nil, one.finish(r.store.Update(ctx, store.Soft, one.apply))
}

// awaitQueued keeps a heartbeat from being applied after a later one or after End. The
// batch has its own deadline. The caller holds mu.
func (s *Stream) awaitQueued() {
	if s.queued != nil {
		<-s.queued.done
		s.queued = nil
	}
}

// load reads the lease; nil when it is gone or belongs to another stream.
func (s *Stream) load(tx store.ReadTx) (*statev1.Lease, error) {
	l, err := loadLease(tx, s.name)
	if err != nil || l == nil || l.GetGeneration() != s.generation {
		return nil, err
	}
	return l, nil
}

// End gives the lease up for the reason named and returns how many heartbeats
// renewed it. Goodbye and Refused end it at once; Broken too, unless removals are
// frozen or would have to be: then the lease waits for its client. ByHost keeps
// it for the heartbeats that may be missed, and while the host drains Broken is taken
// for ByHost. The end of a stream that was replaced changes nothing.
func (s *Stream) End(ctx context.Context, reason Reason) (beats uint64, err error) {
	r := s.registry
	s.mu.Lock()
	defer s.mu.Unlock()
	s.awaitQueued()
	if reason == Broken && r.draining.Load() {
		reason = ByHost // a stopping host breaks its streams itself
	}
	var froze *statev1.Freeze
	var ended bool
	err = r.store.Update(ctx, store.Soft, func(tx store.Tx) error {
		froze, ended = nil, false
		l, err := s.load(tx)
		if err != nil || l == nil {
			return err
		}
		now := tx.Now()
		switch reason {
		case ByHost:
			l.Detached = true
			l.DeadlineMs = now.Add(r.rules.TTL()).UnixMilli()
			return saveLease(tx, l)
		case Broken:
			froze, ended, err = r.breakOff(tx, s.name, l)
			return err
		default:
			ended = true
			return r.remove(tx, s.name.scope, []*statev1.Lease{l}, reason, nil)
		}
	})
	if err == nil && ended {
		r.metrics.ended.WithLabelValues(string(reason)).Inc()
	}
	if err == nil && froze != nil {
		r.frozen(s.name.scope, froze)
	}
	s.stop(refusal.New(refusal.Aborted, "the stream has ended"))
	if err != nil && s.deferred.Load() != nil {
		// The sweep still needs the real deadline, until the stored one has passed.
		time.AfterFunc(r.horizon(), func() { r.forget(s) })
	} else {
		r.forget(s)
	}
	return s.beats.Load(), err
}

// breakOff ends a lease whose stream broke, or leaves it to the sweep when a
// freeze holds it.
func (r *Registry) breakOff(tx store.Tx, n name, l *statev1.Lease) (froze *statev1.Freeze, ended bool, err error) {
	sc, counts, froze, err := r.scene(tx, n.scope)
	if err != nil {
		return nil, false, err
	}
	l.DeadlineMs = sc.Now
	j := Judge(r.rules, sc, []int64{l.GetDeadlineMs()})
	if j.Freeze != nil {
		froze = j.Freeze
		if err := saveFreeze(tx, n.plane, n.scope, froze); err != nil {
			return nil, false, err
		}
	}
	if len(j.End) == 0 {
		l.Detached = true
		return froze, false, saveLease(tx, l)
	}
	counts.EndedMs = j.Ended(sc.Now, 1)
	return froze, true, r.remove(tx, n.scope, []*statev1.Lease{l}, Broken, counts)
}

func replacedOrGone() *refusal.Error {
	return refusal.New(refusal.Aborted, "the lease has ended or was taken over: register again")
}
