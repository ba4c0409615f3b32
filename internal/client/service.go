package client

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/internal/client/inflight"
	"github.com/dodona-project/dodona/internal/routing/mirror"
	"github.com/dodona-project/dodona/internal/routing/plan"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// Service routes requests and evaluates flags for one service. Get it from [Client.Service].
type Service struct {
	client  *Client
	name    string
	refused error // the name is wrong, or the client was closed

	current         atomic.Pointer[state]
	denial          atomic.Pointer[error]       // nil unless a host has denied this caller
	guard           atomic.Pointer[canaryGuard] // nil unless there is a canary
	attributeErrors atomic.Uint64
	changed         atomic.Pointer[watchStatus]
	settings        atomic.Pointer[Settings] // set before current
	cookieKey       atomic.Pointer[[]byte]
	extensions      extensions

	calls     inflight.Set
	targets   pickTargets
	outliers  outliers
	sampler   Sampler
	confirmed confirmations
	probing   sync.Once
	silence   silentFailures

	withoutMTLS context.Context // done once a transport cannot use mTLS
	forgoMTLS   context.CancelFunc

	readyOnce sync.Once
	ready     chan struct{} // closed with the first snapshot, from anywhere

	telling sync.Mutex
	told    chan struct{} // closed at the next change; nil = nobody waits

	// Owned by the watch: what is decided by, and what its stream got last.
	held     held
	received *mirror.Snapshot
	wantFull bool // a frame was corrupt, so the next stream must begin with the whole snapshot
	loads    plan.Loads

	unsaved atomic.Pointer[mirror.Snapshot] // what is not on disk yet
	save    chan struct{}                   // one slot: something is unsaved
	saving  sync.Mutex                      // held while the cache is changed
	saved   *mirror.Snapshot                // the last one written; guarded by saving
}

// state is what a decision reads: one atomic load.
type state struct {
	program *decide.Program
	stale   bool
	silent  map[string]int64 // by endpoint ID; see silence.since

	monitoring monitoring
}

// watchStatus is what the watch last saw.
type watchStatus struct {
	staleSince time.Time // zero while a host confirms the snapshot
	fromDisk   bool
	host       string
	problem    error
	disk       error // why what was kept on disk is of no use
}

// trouble is what hosts have to do with there being no watch, nil before the first
// attempt, and what the disk has.
func (w *watchStatus) trouble() error {
	if w.problem != nil && w.disk != nil {
		return fmt.Errorf("%w; %w", w.problem, w.disk)
	}
	return w.problem
}

// Name returns the name of the service.
func (s *Service) Name() string { return s.name }

// Client returns the client that watches the service.
func (s *Service) Client() *Client { return s.client }

// Calls returns the service's calls in flight.
func (s *Service) Calls() *inflight.Set { return &s.calls }

// Pick implements dona.Service.Pick, which documents it.
func (s *Service) Pick(ctx context.Context, req decide.Request) (pick Pick, err error) {
	// Request and Pick are large. This wrapper is inlined, which saves copying them.
	err = s.PickInto(ctx, &req, &pick.Endpoint, &pick.Decision, &pick.Call, nil)
	return
}

// PickInto is Pick with the parts of a zero [Pick] or dona.Pick to fill in.
func (s *Service) PickInto(ctx context.Context, req *decide.Request, endpoint *decide.Endpoint, d *decide.Decision, call *Call, affinity Affinity) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	st := s.current.Load()
	if st == nil {
		return s.noData()
	}
	p := st.program
	var res decide.Result
	p.DecideInto(req, &res)
	// The caller copies the Pick with wide loads, which stall on recent narrow stores.
	// So it is filled in first, and the atomic operations below flush those stores.
	d.Kind, d.Reason, d.ConfigVersion, d.Stale = res.Kind, res.Reason, p.Version(), st.stale
	if res.Err == nil {
		if !s.acquire(st, req, &res, affinity) {
			if s.client.stopped.Load() {
				return ErrClosed
			}
			return s.PickInto(ctx, req, endpoint, d, call, affinity)
		}
		*endpoint = p.Endpoint(res.Endpoint) // no pointer, so no write barrier
		d.Variant, d.Flag = endpoint.Variant, p.Flag(res.Flag)
		call.service, call.program, call.index, call.load = s, p, res.Endpoint, res.Load
		if key, share := p.Sampling(&res); share != 0 || st.monitoring.key != 0 && res.Kind == decide.KindWeight {
			call.Assigned = st.monitoring.assign(key, share, req.Unit)
		}
	}
	if res.TypeErrors != 0 {
		s.attributeErrors.Add(uint64(res.TypeErrors))
	}
	if res.View != nil && (req.Unit != "" || res.View.Constrained()) {
		s.client.reporter.Decision(p, &res, req.Unit, req.ID)
	}
	if res.Err != nil {
		s.explainDenial(&res, d)
		if res.Kind == decide.KindUnavailable && len(req.Tried) == 0 || p.Endpoints() == 0 {
			s.client.reporter.Unroutable(s.name)
		}
		if s.client.opts.Observer != nil {
			s.observe(ctx, p, res, req.Unit, endpoint, d)
		}
		return res.Err
	}
	if s.client.opts.Observer != nil {
		call.ended = s.observe(ctx, p, res, req.Unit, endpoint, d)
	}
	return nil
}

// acquire avoids ejected endpoints and counts the call as in flight. It fails if the
// snapshot was replaced meanwhile, because the endpoint may already have been
// reported as drained, or if the client has stopped. affinity may be nil.
func (s *Service) acquire(st *state, req *decide.Request, res *decide.Result, affinity Affinity) bool {
	if res.Load.Ejected() {
		st.program.Avoid(req, res, *s.outliers.ids.Load())
	}
	if affinity != nil {
		*res = affinity.Prefer(st.program, *res)
	}
	res.Load.Begin()
	if s.current.Load() != st || s.client.stopped.Load() {
		res.Load.End()
		return false
	}
	return true
}

// Failover implements dona.Service.Failover, which documents it.
func (s *Service) Failover(ctx context.Context, req decide.Request, from decide.Decision) (Pick, error) {
	return s.FailoverFrom(ctx, req, from, false)
}

// FailoverFrom is Failover that prefers the other variants if leave is set.
func (s *Service) FailoverFrom(ctx context.Context, req decide.Request, from decide.Decision, leave bool) (pick Pick, err error) {
	if err := ctx.Err(); err != nil {
		return pick, err
	}
	st := s.current.Load()
	if st == nil {
		return pick, s.noData()
	}
	p := st.program
	res := p.Failover(&req, from.Variant, leave)
	d := &pick.Decision
	d.Kind, d.Reason = res.Kind, res.Reason
	s.explainDenial(&res, d)
	if res.Err == nil {
		if !s.acquire(st, &req, &res, nil) {
			if s.client.stopped.Load() {
				return pick, ErrClosed
			}
			return s.FailoverFrom(ctx, req, from, leave)
		}
		pick.Endpoint = p.Endpoint(res.Endpoint)
		pick.service, pick.program, pick.index, pick.load = s, p, res.Endpoint, res.Load
		if d.Variant = pick.Endpoint.Variant; d.Variant == from.Variant && res.Kind != decide.KindLastResort {
			*d = from
		}
	}
	d.ConfigVersion, d.Stale = p.Version(), st.stale
	if res.View.Constrained() {
		s.client.reporter.Decision(p, &res, "", req.ID) // audit only: the first pick recorded the exposures
	}
	if s.client.opts.Observer != nil {
		pick.ended = s.observe(ctx, p, res, req.Unit, &pick.Endpoint, d)
	}
	return pick, res.Err
}

// Explain implements dona.Service.Explain, which documents it.
func (s *Service) Explain(req decide.Request) (*decide.Trace, error) {
	st := s.current.Load()
	if st == nil {
		return nil, s.noData()
	}
	return st.program.Explain(req), nil
}

func (s *Service) noData() error {
	if s.refused != nil {
		return s.refused
	}
	if denial := s.denial.Load(); denial != nil {
		return fmt.Errorf("%w: %w", ErrNoData, *denial)
	}
	if problem := s.changed.Load().trouble(); problem != nil {
		return fmt.Errorf("%w: no snapshot of service %s yet: %w", ErrNoData, s.name, problem)
	}
	return fmt.Errorf("%w: no snapshot of service %s yet", ErrNoData, s.name)
}

// Ready implements dona.Service.Ready, which documents it.
func (s *Service) Ready(ctx context.Context) error {
	if s.refused != nil {
		return s.refused
	}
	select {
	case <-s.ready:
		return nil
	default:
	}
	select {
	case <-s.ready:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("wait for service %s: %w: %w", s.name, context.Cause(ctx), s.noData())
	case <-s.client.ctx.Done():
		return ErrClosed
	}
}

// Changed implements dona.Service.Changed, which documents it.
func (s *Service) Changed() <-chan struct{} {
	s.telling.Lock()
	defer s.telling.Unlock()
	if s.told == nil {
		s.told = make(chan struct{})
	}
	return s.told
}

func (s *Service) tell() {
	s.telling.Lock()
	defer s.telling.Unlock()
	if s.told != nil {
		close(s.told)
		s.told = nil
	}
}

// Endpoints implements dona.Service.Endpoints, which documents it.
func (s *Service) Endpoints() ([]decide.Endpoint, error) {
	st := s.current.Load()
	if st == nil {
		return nil, s.noData()
	}
	out := make([]decide.Endpoint, st.program.Endpoints())
	for i := range out {
		st.program.CopyEndpoint(int32(i), &out[i])
	}
	return out, nil
}

// Status has the same fields as dona.Status, which documents them.
type Status struct {
	Version    uint64
	Endpoints  int
	Stale      bool
	StaleSince time.Time
	FromDisk   bool
	Host       string
	Problem    error
}

// Status returns the current status.
func (s *Service) Status() Status {
	st, w := s.current.Load(), s.changed.Load()
	out := Status{Host: w.host, Problem: w.trouble(), FromDisk: w.fromDisk}
	if s.refused != nil {
		out.Problem = s.refused
	}
	if st != nil {
		out.Version, out.Endpoints, out.Stale = st.program.Version(), st.program.Endpoints(), st.stale
		if st.stale {
			out.StaleSince = w.staleSince
		}
	}
	return out
}
