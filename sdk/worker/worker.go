package worker

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/client/hosts"
	"github.com/dodona-project/dodona/internal/client/link"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// State determines what a worker may do. It depends on the age of the snapshot.
type State uint8

// The states, in the order of an outage.
const (
	Starting State = iota // no snapshot yet: accept no requests
	Serving               // the snapshot is valid
	Expired               // the snapshot has expired: requests in flight continue; see Worker.InGrace for new ones
	Stale                 // the snapshot exceeds the host's maximum age: accept no requests, and drain
	Ended                 // close all remaining connections: the proxies may be reassigned
)

var stateNames = [...]string{"starting", "serving", "expired", "stale", "ended"}

// String returns the state's name in lowercase.
func (s State) String() string { return stateNames[min(int(s), len(stateNames)-1)] }

// Worker keeps a session with the control plane. It is safe for concurrent use.
type Worker struct {
	config Config
	hosts  []*host
	health *hosts.Set
	base   time.Time

	view  atomic.Pointer[View]
	slots slots

	maxStale atomic.Int64 // nanoseconds, as the last registration had it
	margin   atomic.Int64 // between Stale and Ended
	draining atomic.Bool
	reported atomic.Int64  // when a host last accepted a report
	released atomic.Bool   // a host has confirmed that this draining worker owns nothing
	aged     chan struct{} // a View was swapped in: its times are new
	idle     chan struct{} // a report is worth sending now
	outcomes outcomes

	sessions, refused atomic.Uint64
}

// host is one address of a control-plane host.
type host struct {
	place   int
	address string
	conn    *grpc.ClientConn
	api     controlplanev1.WorkerControlPlaneClient
}

// New returns a worker, which does not connect until Run. The error lists every invalid
// setting.
func New(config Config) (*Worker, error) {
	addresses, err := config.fill()
	if err != nil {
		return nil, err
	}
	w := &Worker{config: config, health: hosts.New(len(addresses), config.random), base: time.Now(),
		aged: make(chan struct{}, 1), idle: make(chan struct{}, 1)}
	w.outcomes.more = make(chan struct{}, 1)
	if config.MarksRequests {
		w.outcomes.id = rand.Uint64() | 1
	}
	w.maxStale.Store(int64(defaultMaxStale))
	w.margin.Store(int64(config.margin(nil)))
	for i, a := range addresses {
		conn, err := link.New(a, link.Options{Credentials: config.Credentials, Dialer: config.Dialer})
		if err != nil {
			return nil, errors.Join(fmt.Errorf("host %s: %w", a, err), w.disconnect())
		}
		w.hosts = append(w.hosts, &host{place: i, address: a, conn: conn, api: controlplanev1.NewWorkerControlPlaneClient(conn)})
	}
	return w, nil
}

func (w *Worker) disconnect() (first error) {
	for _, h := range w.hosts {
		if err := h.conn.Close(); err != nil && first == nil {
			first = err
		}
	}
	return first
}

// now is the worker's monotonic clock.
func (w *Worker) now() int64 { return int64(time.Since(w.base)) }

// View returns the latest snapshot, or nil before the first. It may have expired; see State.
func (w *Worker) View() *View { return w.view.Load() }

// State returns the current state.
func (w *Worker) State() State {
	s, _ := w.stateAt(w.now())
	return s
}

// stateAt returns the state at an instant, and when the next one begins by itself.
func (w *Worker) stateAt(now int64) (State, int64) {
	v := w.view.Load()
	if v == nil {
		return Starting, never
	}
	stale := max(v.received+w.maxStale.Load(), v.until)
	ended := stale + w.margin.Load()
	switch {
	case now < v.until:
		return Serving, v.until
	case now < stale:
		return Expired, stale
	case now < ended:
		return Stale, ended
	}
	return Ended, never
}

// watchState calls OnState at each change until ctx ends.
func (w *Worker) watchState(ctx context.Context) {
	last := Starting
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for {
		now := w.now()
		state, next := w.stateAt(now)
		if state != last {
			w.config.Log.Info("worker state changed", "state", state, "was", last)
			if last == Serving && w.InGrace() {
				w.config.Log.Warn("snapshot expired; using only shared upstreams until a host and its store are available", "limit", w.held().grace.GetDuration().AsDuration())
			} else if last == Serving && state > Serving {
				w.config.Log.Warn("snapshot expired; rejecting new requests until a host and its store are available")
			}
			last = state
			if w.config.OnState != nil {
				w.config.OnState(state)
			}
		}
		timer.Reset(min(time.Duration(next-now), time.Hour))
		select {
		case <-timer.C:
		case <-w.aged:
		case <-ctx.Done():
			return
		}
	}
}

// Drain announces that the worker is shutting down. Hosts assign it no more proxies and reclaim
// its proxies as they become idle. It cannot be undone.
func (w *Worker) Drain() {
	w.draining.Store(true)
	signal(w.idle)
}

// InUse returns the number of reserved and active slots on all proxies.
func (w *Worker) InUse() int {
	w.slots.mu.Lock()
	defer w.slots.mu.Unlock()
	sum := 0
	for _, s := range w.slots.byID {
		active, reserved := s.counts()
		sum += int(active) + int(reserved)
	}
	return sum
}

// Stats holds counters since the worker was created.
type Stats struct {
	Sessions uint64 // sessions registered
	Refused  uint64 // snapshots rejected
	Reported uint64 // outcomes that a host accepted
	Dropped  uint64 // outcomes lost because the queue was full
}

// Stats returns the counts so far.
func (w *Worker) Stats() Stats {
	reported, dropped := w.outcomes.stats()
	return Stats{Sessions: w.sessions.Load(), Refused: w.refused.Load(), Reported: reported, Dropped: dropped}
}

// Run keeps the session until ctx is done, then sends a final usage report and returns nil.
// Call it once. An error is permanent: the host rejected the worker's identity, cluster or
// protocol version. The current View remains usable until it expires.
func (w *Worker) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var work sync.WaitGroup
	work.Go(func() { w.watchState(ctx) })
	err := w.supervise(ctx)
	cancel()
	work.Wait()
	return errors.Join(err, w.disconnect())
}

// swap makes a View the current one.
func (w *Worker) swap(v *View) {
	old := w.view.Swap(v)
	w.slots.mu.Lock()
	if w.slots.byID == nil {
		w.slots.byID = map[string]*slot{}
	}
	for id, s := range w.slots.byID {
		gone := v.proxies[id] == nil
		s.retired.Store(gone)
		if gone && s.load.InFlight() == 0 {
			delete(w.slots.byID, id)
		}
	}
	for id, p := range v.proxies { // one that came back may have been forgotten meanwhile
		p.slot.retired.Store(false)
		w.slots.byID[id] = p.slot
	}
	w.slots.mu.Unlock()
	for _, err := range v.skipped {
		w.config.Log.Warn("skipping an unusable proxy in the snapshot", "version", v.Version(), "error", err)
	}
	if w.config.OnView != nil {
		w.config.OnView(old, v)
	}
	signal(w.aged)
}

// next returns the host to ask now, not avoid's if there is another.
func (w *Worker) next(avoid int) *host { return w.hosts[w.health.Next(avoid, time.Now())] }

// another reports whether there is a host besides h that nothing speaks against.
func (w *Worker) another(h *host) bool { return w.health.Another(h.place, time.Now()) == 0 }

// note remembers what an attempt says of its host.
func (w *Worker) note(h *host, err error) {
	switch {
	case err == nil:
		w.health.Worked(h.place)
	case errors.Is(err, link.ErrAway), errors.Is(err, errSilent),
		status.Code(err) == codes.Unavailable, status.Code(err) == codes.DeadlineExceeded:
		w.health.Failed(h.place, time.Now())
	}
}

// callTimeout bounds one call.
const callTimeout = 5 * time.Second

// call makes one call on the host to ask now, and remembers how it did.
func (w *Worker) call(ctx context.Context, avoid int, f func(context.Context, controlplanev1.WorkerControlPlaneClient) error) (*host, error) {
	h := w.next(avoid)
	err := link.Ready(ctx, h.conn, w.another(h))
	if err == nil {
		limited, cancel := context.WithTimeout(ctx, callTimeout)
		err = f(limited, h.api)
		cancel()
	}
	if ctx.Err() == nil {
		w.note(h, err)
	}
	return h, err
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
