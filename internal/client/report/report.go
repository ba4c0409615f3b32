// Package report batches call outcomes, flag exposures, residency decisions and applied
// snapshot versions for package dona, and sends them to a host.
//
// Recording an item neither blocks nor allocates. Queues are bounded; items that do not fit are
// dropped and counted, except for failures. One goroutine aggregates equal items, and another
// sends one batch at a time while the next accumulates. A batch is resent with the same
// sequence number and content until a host responds, so that it counts once.
//
// Every batch has an account of all calls so far, including dropped ones, and Close sends a final
// one. With a disk cache, a later caller delivers what this one could not.
package report

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/internal/client/cache"
	"github.com/dodona-project/dodona/internal/protocol"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// Config is what a Reporter works with.
type Config struct {
	// Send delivers a batch. try counts the attempts for this batch, so that
	// another host can be tried. It must not keep the batch or change its items. It is called concurrently.
	Send        func(ctx context.Context, try int, batch *donav1.StatsBatch) (*donav1.ReportAck, error)
	Caller      string         // service on whose behalf calls are made, or empty
	Interval    time.Duration  // how long a batch gathers
	AcceptDelay bool           // a host may lengthen Interval for routine items
	Random      func() float64 // in [0, 1), for waits
	Log         *slog.Logger

	Machine, Pod string
	Listener     *protocol.ListenerID // optional
	Unsent       *cache.Unsent        // nil = no disk cache
	Connected    func() bool          // whether any host is; required with Begin
	Unfinished   func() []Unfinished  // optional; called during Close, with the reporter locked
}

// Outcome says how a call went.
type Outcome struct {
	Success bool
	Latency time.Duration
	Code    string
	Route   string // a declared route or a gRPC method; empty = neither
}

// Stats are counts since the start.
type Stats struct {
	Reported uint64 // items acknowledged
	Dropped  uint64 // items or events lost
}

// Reporter gathers and delivers. Safe for concurrent use.
type Reporter struct {
	cfg     Config
	id      atomic.Pointer[identity]
	rings   [rings]*ring
	started time.Time

	asleep atomic.Bool // the folder waits for wake
	slow   atomic.Bool // it expects little traffic
	wake   chan struct{}
	hurry  chan struct{} // a ring is half full: do not wait for the tick

	_         [64]byte      // all above is read by each event, what follows is written
	dropped   atomic.Uint64 // beside what the rings lost
	lostCalls atomic.Uint64 // calls among all that was dropped before it was in a batch
	reported  atomic.Uint64
	gap       atomic.Bool // a residency decision was dropped, and no host knows yet

	mu      sync.Mutex // guards next; a caller takes it only for a failure that found its queue full
	next    *gather
	full    []*gather                      // older than next
	backlog int                            // batches in the queue
	through time.Time                      // all that was noted before it has left the rings
	applied map[string]standing            // by service: what a host was not told yet
	open    map[string]openList            // by service
	ended   map[string][]*donav1.OpenCalls // by service: calls that were open, and have ended since the last batch
	delay   delay
	urgent  bool          // send without waiting for the interval
	taken   time.Time     // when the last batch was made
	unacked bool          // the queue has more than flag uses
	due     chan struct{} // something waits to be sent
	there   chan struct{} // a host has just been heard of

	rules        map[string]Rules // by service; guarded by mu, like the next two
	bounded      int              // how many of them have boundaries
	accountDue   bool             // send a batch even if it is empty
	accountTimer *time.Timer
	openTimer    *time.Timer

	// Used only by the sender.
	account     account
	queue       []*queued
	draft       *donav1.StatsBatch // names the saved copy of next, or is nil
	savedAt     time.Time
	warnedDisk  time.Time
	ending      bool    // finish has begun
	last        *gather // the final one, once ending
	undelivered error   // the result of Close

	begun    atomic.Bool
	withheld atomic.Bool // see WithholdFinal
	relaying sync.WaitGroup

	uses       flagUses
	problems   problems
	rehearsals rehearsals

	unanswered atomic.Bool // the latest batch is overdue or was rejected
	unattended sync.Map    // services; see ReportAck.unattended_services

	closing    chan struct{}
	closeOnce  sync.Once
	folded     chan struct{} // the folder has ended
	sent       chan struct{} // the sender has ended
	told       time.Time     // when it was last said that a host did not count items; of the sender alone
	warnedFull time.Time     // when drops during retries were last logged; used only by the sender
	spare      *gather       // emptied for reuse, or nil; used only by the sender
	sendCtx    context.Context
	sendCancel context.CancelCauseFunc
}

// New starts a reporter. Close it.
func New(cfg Config) *Reporter {
	r := &Reporter{cfg: cfg, wake: make(chan struct{}, 1), hurry: make(chan struct{}, 1), next: newGather(), applied: map[string]standing{},
		open: map[string]openList{}, ended: map[string][]*donav1.OpenCalls{}, rules: map[string]Rules{}, started: time.Now(),
		due: make(chan struct{}, 1), there: make(chan struct{}, 1), closing: make(chan struct{}), folded: make(chan struct{}), sent: make(chan struct{})}
	for i := range r.rings {
		r.rings[i] = &ring{}
	}
	r.uses.programs, r.uses.taken = map[string]*decide.Program{}, map[[2]string]*donav1.FlagUse{}
	r.problems.byService = map[string]*donav1.RoutingProblems{}
	r.through = r.started
	r.account = account{id: r.newID(), started: r.started}
	r.accountTimer = time.AfterFunc(accountEvery, r.accountOverdue)
	r.openTimer = time.AfterFunc(openRefresh, r.repeatOpen)
	r.sendCtx, r.sendCancel = context.WithCancelCause(context.Background())
	go r.fold()
	go r.send()
	return r
}

// identity is a reporter id for as long as batches carry it.
type identity struct {
	id    string
	ctx   context.Context
	ended context.CancelFunc
}

func (r *Reporter) newID() string {
	next := &identity{id: fmt.Sprintf("sdk-%016x%016x", rand.Uint64(), rand.Uint64())}
	next.ctx, next.ended = context.WithCancel(context.Background())
	if old := r.id.Swap(next); old != nil {
		old.ended()
	}
	return next.id
}

// ID is the reporter id that batches carry now. The context ends when they carry
// another one.
func (r *Reporter) ID() (string, context.Context) {
	now := r.id.Load()
	return now.id, now.ctx
}

// Stats returns the counts so far.
func (r *Reporter) Stats() Stats {
	s := Stats{Reported: r.reported.Load(), Dropped: r.dropped.Load()}
	for _, q := range r.rings {
		s.Dropped += q.lost.Load()
	}
	return s
}

// Decision notes a decision that had a unit or a constraint.
func (r *Reporter) Decision(p *decide.Program, res *decide.Result, unit, id string) {
	e, at := r.claim(1)
	if e == nil {
		if !r.gap.Load() && res.View != nil && res.View.Constrained() {
			r.gap.Store(true)
		}
		return
	}
	e.program, e.view = p, res.View
	e.missed, e.endpoint, e.flag, e.reason = res.Missed, res.Endpoint, res.Flag, uint8(res.Reason)
	e.denied = res.Kind == decide.KindDenied
	e.setUnit(unit)
	if id != "" {
		e.text = strings.Clone(id)
	}
	e.turn.Store(at + 1)
	r.rouse(at)
}

// noEndpoints stands for the endpoints of an evaluation that served nobody: nothing is
// to be audited.
var noEndpoints = &decide.View{}

// Evaluation notes that a unit was exposed to one flag.
func (r *Reporter) Evaluation(p *decide.Program, res *decide.FlagResult, unit string) {
	e, at := r.claim(1)
	if e == nil {
		return
	}
	e.program, e.view = p, noEndpoints
	e.missed, e.endpoint, e.flag, e.reason, e.denied = 0, res.Endpoint, res.Index, uint8(res.Reason), false
	if res.Value != nil {
		e.endpoint = res.ValueIndex
	} else if res.Endpoint < 0 && res.Index < 64 {
		e.missed, e.flag = 1<<res.Index, -1
	}
	e.setUnit(unit)
	e.turn.Store(at + 1)
	r.rouse(at)
}

// Outcome notes how a call to an endpoint of p went.
func (r *Reporter) Outcome(p *decide.Program, endpoint int32, o Outcome) {
	if !o.Success {
		r.unsuccessful(p, endpoint, o, false)
		return
	}
	e, at := r.claim(1)
	if e == nil {
		r.lostCalls.Add(1)
		return
	}
	e.setOutcome(p, endpoint, o, false)
	e.turn.Store(at + 1)
	r.rouse(at)
}

// Uncounted notes a call that was sent, but whose outcome is no part of the statistics.
func (r *Reporter) Uncounted(p *decide.Program, endpoint int32) {
	e, at := r.claim(1)
	if e == nil {
		r.lostCalls.Add(1)
		return
	}
	e.setUncounted(p, endpoint)
	e.turn.Store(at + 1)
	r.rouse(at)
}

// Abandoned records a call that its caller cancelled while waiting for the endpoint.
func (r *Reporter) Abandoned(p *decide.Program, endpoint int32, waited time.Duration) {
	r.unsuccessful(p, endpoint, Outcome{Latency: waited}, true)
}

// unsuccessful bypasses a full queue: losing failures could promote a bad canary.
func (r *Reporter) unsuccessful(p *decide.Program, endpoint int32, o Outcome, abandoned bool) {
	if e, at := r.claim(0); e != nil {
		e.setOutcome(p, endpoint, o, abandoned)
		e.turn.Store(at + 1)
		r.rouse(at)
		return
	}
	var e event
	e.setOutcome(p, endpoint, o, abandoned)
	r.mu.Lock()
	r.absorb(&e, time.Now())
	r.mu.Unlock()
	signal(r.due)
}

func (e *event) setOutcome(p *decide.Program, endpoint int32, o Outcome, abandoned bool) {
	e.program, e.view, e.endpoint, e.denied = p, nil, endpoint, abandoned
	e.success, e.latency, e.text = o.Success, microseconds(o.Latency), o.Code
	e.reason = 0
	e.setRoute(o.Route)
}

func (e *event) setUncounted(p *decide.Program, endpoint int32) {
	e.setOutcome(p, endpoint, Outcome{Success: true}, false)
	e.reason = uncountedCall
}

func microseconds(d time.Duration) uint32 {
	return uint32(min(max(0, d.Microseconds()), math.MaxUint32))
}

// rouse wakes the folder when it sleeps, and hurries it each time half a ring was
// filled. A burst after little traffic hurries it sooner, or it would overflow the batch.
func (r *Reporter) rouse(at uint64) {
	if at%fewEvents == fewEvents-1 && (at%(ringSize/2) == ringSize/2-1 || r.slow.Load()) {
		signal(r.hurry)
	}
	if r.asleep.Load() && r.asleep.CompareAndSwap(true, false) {
		r.wake <- struct{}{} // has room: only who ends the sleep sends
	}
}

// standing is what a host was not told of a service's snapshots: the newest that was
// applied and the newest that was refused, in the order in which that came. One that
// was refused is told of also when what followed at once is in use: a host that sent
// damage learns of it.
type standing []*donav1.AppliedConfig

func (s standing) then(a *donav1.AppliedConfig) standing {
	if a.RejectedReason == "" && len(s) > 0 && s[0].RejectedReason != "" {
		return standing{s[0], a}
	}
	return standing{a}
}

// Applied notes the version that a service decides by. As it comes from a host, a
// report that waits for one is tried again at once.
func (r *Reporter) Applied(service string, version uint64) {
	r.tell(&donav1.AppliedConfig{Service: service, Version: version})
	signal(r.there)
}

// Draining is Applied for a snapshot with draining endpoints, of which busy still have
// calls in flight. It is sent immediately, because their shutdown waits for it.
func (r *Reporter) Draining(service string, version uint64, busy []string) {
	r.mu.Lock()
	r.applied[service] = r.applied[service].then(&donav1.AppliedConfig{Service: service, Version: version, BusyEndpoints: busy})
	r.urgent, r.next.prompt = true, true
	r.mu.Unlock()
	signal(r.due)
	signal(r.there)
}

// Rejected notes a snapshot that was refused. The reason is cut to 256 bytes.
func (r *Reporter) Rejected(service string, version uint64, reason string) {
	if len(reason) > 256 {
		reason = strings.ToValidUTF8(reason[:256], "")
	}
	r.tell(&donav1.AppliedConfig{Service: service, Version: version, RejectedReason: reason})
}

func (r *Reporter) tell(a *donav1.AppliedConfig) {
	r.mu.Lock()
	r.applied[a.Service] = r.applied[a.Service].then(a)
	r.next.prompt = true
	r.mu.Unlock()
	signal(r.due)
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
