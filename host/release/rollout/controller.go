package rollout

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/cluster"
	"github.com/dodona-project/dodona/host/internal/crash"
	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/callcounts"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/release/summary"
	"github.com/dodona-project/dodona/host/release/testrun"
	"github.com/dodona-project/dodona/host/release/variants"
	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/replication"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Service is the part of the service plane that a rollout reads and moves. Its
// functions act inside the caller's transaction; each that changes something
// makes a new version of the service's snapshot.
type Service interface {
	Exists(tx store.ReadTx, service string) (bool, error)
	Endpoints(tx store.ReadTx, service, variant string) (int, error)
	LegalEndpoints(tx store.ReadTx, service, variant string) (int, error)
	Weights(tx store.ReadTx, service string) (weights *statev1.Weights, version uint64, err error)
	PutWeights(tx store.Tx, service string, weights []*donav1.VariantWeight, rolloutID string) error
	Quarantined(tx store.ReadTx, service string) (*statev1.Quarantine, error)
	Quarantine(tx store.Tx, service, variant, rolloutID, reason string) error
	LiftQuarantine(tx store.Tx, service, variant string) (lifted bool, err error)
}

// Auditor appends an entry to a service's chain inside the caller's
// transaction.
type Auditor interface {
	Append(tx store.Tx, chain string, e audit.Entry) error
}

// Options wires a Controller.
type Options struct {
	Store      store.Store
	Service    Service
	Audit      Auditor
	Analyzer   Analyzer
	Logger     hclog.Logger          // nil = no log
	HostID     string                // names this host in audit entries
	Heartbeat  time.Duration         // of endpoints; 0 = 5 s
	Tick       time.Duration         // between two looks at a rollout; 0 = 1 s
	WallClock  func() time.Time      // nil = time.Now; never used for dwell or freshness
	Registerer prometheus.Registerer // nil = no metrics

	// Ended is told of each end inside the transaction that writes it, so that
	// what follows a rollout ends with it. An error stops the end: it must be one
	// of the store's, never an opinion.
	Ended func(tx store.Tx, service string, end End) error
	// Changed is called likewise for the start and every later transition.
	Changed func(tx store.Tx, t Transition) error
	// CheckIdle returns a Precondition error while something else, such as a deployment,
	// controls a service's traffic. Automatic rollouts wait for it. Optional.
	CheckIdle func(tx store.ReadTx, service string) error
	// LastRestore reports whether the data may be outdated. Optional.
	LastRestore func(tx store.ReadTx) (cluster.Restore, error)
	// Heard returns those of a service's registered endpoints that are known to be alive.
	// If it is nil, all are.
	Heard func(tx store.ReadTx, service string, ids []string) ([]string, error)
	// UnconfirmedCallers counts the callers that may still use earlier weights. Optional.
	UnconfirmedCallers func(tx store.ReadTx, service string) (int, error)
}

// End is how a rollout ended.
type End struct {
	ID     string
	Phase  Phase // Promoted, RolledBack, Aborted or Superseded
	Reason string
}

// Controller runs the rollouts of all services. Its methods may be called
// concurrently, whether or not Run is running; several controllers may run over
// one store.
type Controller struct {
	o        Options
	log      hclog.Logger
	metrics  *metrics
	variants *variants.Manager

	starting   sync.Map                          // services whose automatic rollout is being started, or waits for a retry
	wake       chan struct{}                     // one slot: look again now
	live       atomic.Pointer[map[string]string] // rollout IDs by service, at the last tick
	watched    atomic.Pointer[watchList]
	unattended sync.Map // services whose canary could not have been rolled back at the last tick

	mu     sync.Mutex
	evals  map[evalKey]*evaluator // guarded by mu; queries of steps that run
	alarms []summary.Incident     // guarded by mu; ordered by service
	seats  chan struct{}          // one per evaluation in flight
	wg     sync.WaitGroup         // evaluations in flight
}

const (
	defaultHeartbeat = 5 * time.Second
	defaultTick      = time.Second
	// maxEvaluations is how many queries are asked at once, over all rollouts;
	// the others wait for the next tick.
	maxEvaluations = 256
)

// New returns a controller. It does nothing by itself until Run.
func New(o Options) *Controller {
	if o.Logger == nil {
		o.Logger = hclog.NewNullLogger()
	}
	if o.Heartbeat <= 0 {
		o.Heartbeat = defaultHeartbeat
	}
	if o.Tick <= 0 {
		o.Tick = defaultTick
	}
	if o.WallClock == nil {
		o.WallClock = time.Now
	}
	c := &Controller{
		o: o, log: o.Logger.Named("rollout"), metrics: newMetrics(o.Registerer),
		wake:  make(chan struct{}, 1),
		evals: map[evalKey]*evaluator{},
		seats: make(chan struct{}, maxEvaluations),
	}
	c.variants = newVariantManager(c)
	return c
}

// Run ticks every live rollout until ctx ends, and returns when the last
// evaluation under way has. It returns nil: a store that fails is logged, shown
// in the metrics and tried again at the next tick.
func (c *Controller) Run(ctx context.Context) error {
	defer c.wg.Wait()
	// What must go back goes back before anything else moves.
	c.round(ctx, onlyRollbacks)
	ticker := time.NewTicker(c.o.Tick)
	defer ticker.Stop()
	for {
		c.round(ctx, everything)
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		case <-c.wake:
		}
	}
}

// Tick looks at every live rollout once, as Run does at each tick. Evaluations
// that it begins go on when it returns, until they have an answer or ctx ends.
func (c *Controller) Tick(ctx context.Context) { c.round(ctx, everything) }

// again makes Run look now instead of at its next tick.
func (c *Controller) again() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

type scope bool

const (
	everything    scope = false
	onlyRollbacks scope = true
)

// round ticks every live rollout once.
func (c *Controller) round(ctx context.Context, only scope) {
	if err := (Recovery{c}).Run(ctx); err != nil {
		c.failed(ctx, "recover", "", err)
	}
	var live, unverified []store.Entry
	var pending, failing []string
	var revision uint64
	err := c.o.Store.View(ctx, func(tx store.ReadTx) (err error) {
		var errs [4]error // continuing after a cache miss lets a remote store batch the reads
		revision = tx.Revision()
		unverified, errs[0] = tx.Scan(verifyIndex, 0, store.MaxScore, 0)
		live, errs[1] = tx.Scan(liveIndex, 0, store.MaxScore, 0)
		if c.variants.Records != nil {
			pending, errs[2] = c.variants.Records.PendingVariants(tx)
			failing, errs[3] = withSymptoms(tx, live)
		}
		return cmp.Or(errs[:]...)
	})
	if err != nil {
		c.failed(ctx, "list", "", err)
		return
	}
	c.metrics.live.Set(float64(len(live)))
	c.watched.Store(newWatchList(revision, slices.Concat(live, unverified), pending))
	running, alarms := map[string]string{}, map[string][]string{}
	for _, e := range live {
		if ctx.Err() != nil {
			return
		}
		r, err := c.tick(ctx, e.Member, only)
		c.noteAttended(e.Member, r, err)
		if err != nil {
			c.failed(ctx, "tick", e.Member, err)
			running[e.Member] = "" // its evaluators stay until we know better
			continue
		}
		if only == everything && r != nil {
			running[e.Member] = r.GetId()
			c.evaluate(ctx, e.Member, r)
			if s, err := stateOf(r); err == nil && s.alarm() != nil {
				alarms[e.Member] = []string{s.alarm().Text}
			}
			if slices.Contains(failing, e.Member) && !slices.Contains(pending, e.Member) {
				_, _ = c.watchVariants(ctx, e.Member, alarms) // only a pending service has checks after a promotion
			}
		}
	}
	if only == everything {
		c.verifyRollbacks(ctx, unverified)
		watched := c.reconcileVariants(ctx, pending, alarms)
		c.forget(running, watched)
		c.setAlarms(ctx, alarms)
	}
}

func (c *Controller) failed(ctx context.Context, op, service string, err error) {
	if ctx.Err() != nil || errors.Is(err, store.ErrClosed) {
		return // on the way out
	}
	c.metrics.failures.Inc()
	c.log.Error("cannot reconcile rollouts; retrying at the next tick", "op", op, "service", service, "error", err)
}

// errWithdrawal is records.ErrNeedsDurable for a transition that only takes traffic from the canary.
var errWithdrawal = fmt.Errorf("%w", records.ErrNeedsDurable)

// updateAsRequired runs fn in a best-effort transaction, and again in a durable one if it
// returns records.ErrNeedsDurable.
func (c *Controller) updateAsRequired(ctx context.Context, fn func(store.Tx, store.Durability) error) error {
	err := c.o.Store.Update(ctx, store.Soft, func(tx store.Tx) error { return fn(tx, store.Soft) })
	if errors.Is(err, records.ErrNeedsDurable) {
		err = c.o.Store.Update(ctx, store.Hard, func(tx store.Tx) error { return fn(tx, store.Hard) })
	}
	return err
}

// tick lets Step look at one service's rollout and writes what it decided:
// timers softly, a transition hard and whole. It returns the record as it is
// afterwards; nil when the rollout is not live.
func (c *Controller) tick(ctx context.Context, service string, only scope) (*statev1.Rollout, error) {
	r, err := c.tryTick(ctx, service, only, store.Soft)
	if !errors.Is(err, records.ErrNeedsDurable) {
		return r, err
	}
	if errors.Is(err, errWithdrawal) {
		ctx = replication.Optional(ctx)
	}
	crash.Point("rollout.before-step")
	r, err = c.tryTick(ctx, service, only, store.Hard)
	if err == nil {
		crash.Point("rollout.after-step")
	}
	return r, err
}

func (c *Controller) tryTick(ctx context.Context, service string, only scope, durability store.Durability) (*statev1.Rollout, error) {
	var after *statev1.Rollout
	var event Event
	err := c.o.Store.Update(ctx, durability, func(tx store.Tx) error {
		after, event = nil, None
		s, err := c.scene(tx, service)
		if err != nil {
			return err
		}
		if s == nil || !s.state.Phase.Live() {
			return tx.IndexDelete(liveIndex, service) // the index is a hint; this one is out of date
		}
		if s.gainedTests {
			if durability != store.Hard {
				return records.ErrNeedsDurable
			}
			after = s.record
			return c.saveWithTests(tx, s.record)
		}
		d := Step(s.state, s.evidence, s.now)
		switch withdraws := d.Event == Rollback || d.Event == WasAborted || d.Next.deferred != 0; {
		case only == onlyRollbacks && d.Event != Rollback, replication.IsOptional(ctx) && !withdraws:
			after = s.record
			return nil
		case d.Event == None, durability == store.Hard:
		case withdraws:
			return errWithdrawal
		default:
			return records.ErrNeedsDurable
		}
		after, err = c.commit(tx, service, s, d, "host:"+c.o.HostID)
		event = d.Event
		return err
	})
	if err != nil {
		return nil, err
	}
	c.took(service, event, after)
	if !phaseOf(after.GetState()).Live() {
		return nil, nil
	}
	return after, nil
}

// took counts and logs a transition that is committed.
func (c *Controller) took(service string, event Event, r *statev1.Rollout) {
	if event == None {
		return
	}
	c.metrics.transitions.WithLabelValues(string(event)).Inc()
	c.log.Info("rollout state changed", "service", service, "rollout", r.GetId(), "event", string(event),
		"state", phaseOf(r.GetState()).String(), "step", r.GetStepIndex(), "reason", r.GetReason())
}

// scene is a rollout and its evidence, read in one transaction.
type scene struct {
	record   *statev1.Rollout
	state    State
	evidence Evidence
	counts   *statev1.StepCounts
	now      time.Time // the store's, in the milliseconds that records keep

	gainedTests bool // the stored record lacks the check of the canary's tests
}

// scene reads the rollout of a service and what Step needs to know; nil when
// there is none.
func (c *Controller) scene(tx store.ReadTx, service string) (*scene, error) {
	s := &scene{record: &statev1.Rollout{}, now: units.FromMS(units.ToMS(tx.Now()))}
	version, err := store.Load(tx, records.Key(service), s.record)
	if err != nil || version == 0 {
		return nil, err
	}
	if s.gainedTests, err = c.noteTests(tx, s.record); err != nil {
		return nil, err
	}
	if s.state, err = stateOf(s.record); err != nil {
		return nil, err
	}
	if s.counts, err = callcounts.LoadCounts(tx, service, s.record); err != nil {
		return nil, err
	}
	s.evidence = Evidence{
		Heartbeat: c.o.Heartbeat,
		Counts:    Counts{Requests: s.counts.GetCanary().GetRequests(), Errors: s.counts.GetCanary().GetErrors()},
	}
	if s.state.Phase.Live() {
		if s.evidence.Results, err = loadResults(tx, service, s.record); err != nil {
			return nil, err
		}
	}
	if s.evidence.tests, err = c.Tests().Progress(tx, s.record); err != nil {
		return nil, err
	}
	if s.evidence.fleet, err = c.variants.LoadFleet(tx, service, s.record, s.state.Plan.rules()); err != nil {
		return nil, err
	}
	if s.state.inStep() {
		traffic, err := callcounts.LoadTraffic(tx, service, s.record, s.counts, c.o.WallClock())
		if err == nil && s.evidence.fleet.HasRegions {
			err = callcounts.LoadAlike(tx, service, s.record, &traffic, c.o.WallClock())
		}
		if err != nil {
			return nil, err
		}
		s.evidence.Traffic = trafficOf(traffic)
	}
	s.evidence.Endpoints, err = c.o.Service.LegalEndpoints(tx, service, s.state.Plan.Canary)
	e, traffic := &s.evidence, s.evidence.traffic()
	canaryWorks := e.Endpoints > 0 && !traffic.CanaryRecent.Broken()
	stillFailing := !e.fleet.StableDown && !traffic.StableRecent.Serving(verdict.TrialCalls)
	e.fleet.StableBroken = s.state.reinstated && stillFailing && canaryWorks
	return s, err
}

// commit writes a decision inside tx: the record and, for a transition, the
// weights, the quarantine, the audit entry and the list of live rollouts. It
// returns the record as it then is.
func (c *Controller) commit(tx store.Tx, service string, s *scene, d Decision, actor string) (*statev1.Rollout, error) {
	var revision uint64
	if d.NewStep { // asked only then: it ties the transaction to one base
		revision = tx.Revision()
	}
	if d.NewStep && d.Next.share() == 0 { // a 0% step keeps the weights of PENDING
		var err error
		if _, revision, err = c.o.Service.Weights(tx, service); err != nil {
			return nil, err
		}
	}
	next := nextRecord(s.record, d, s.evidence.counts(), c.o.WallClock(), s.now, revision)
	if d.Event == None {
		if proto.Equal(s.record, next) {
			return next, nil
		}
		return next, store.Save(tx, records.Key(service), next)
	}
	next.ByOperator = s.evidence.Op != NoOp || s.state.deferred != 0 && s.record.ByOperator
	if err := c.recordStep(tx, service, s, d); err != nil {
		return nil, err
	}
	weights, err := c.putSplit(tx, service, d.Next)
	if err != nil {
		return nil, err
	}
	if d.Next.lastResort != "" && !d.Next.Phase.Live() && d.Event != Replaced {
		next.FallbackVariant = ""
		if err := c.quarantineFallback(tx, service, d.Next, weights); err != nil {
			return nil, err
		}
	}
	if needsVerification(s, d) {
		next.VerifyAfterUnix = c.o.WallClock().Unix()
		if err := tx.IndexPut(verifyIndex, service, 0); err != nil {
			return nil, err
		}
	}
	if d.Next.Phase == Promoted {
		accepted, err := records.AllAcceptedIn(tx, next)
		if err != nil {
			return nil, err
		}
		next.Accepted = accepted
	}
	if !d.Next.Phase.Live() {
		if next.Tests, err = testrun.Summary(tx, next); err != nil {
			return nil, err
		}
	}
	if err := c.recordDifferences(tx, next, d); err != nil {
		return nil, err
	}
	if d.Quarantine {
		if err := c.o.Service.Quarantine(tx, service, d.Next.Plan.Canary, d.Next.ID, d.Next.Reason); err != nil {
			return nil, err
		}
	}
	if err := store.Save(tx, records.Key(service), next); err != nil {
		return nil, err
	}
	crash.Point("rollout.inside-step") // weights written, audit not: neither may be left
	if !d.Next.Phase.Live() {
		if err := tx.IndexDelete(liveIndex, service); err != nil {
			return nil, err
		}
		for i := range d.Next.Plan.Queries {
			if err := tx.Delete(runKey(service, i)); err != nil {
				return nil, err
			}
		}
		if err := cmp.Or(tx.Delete(callcounts.OpenKey(service)), callcounts.DeleteAlike(tx, service), callcounts.FinishComparison(tx, service, next, c.o.WallClock())); err != nil {
			return nil, err
		}
	} else if !s.state.Phase.Live() { // a deferred rollback after promotion
		if err := tx.IndexPut(liveIndex, service, uint64(next.GetCreatedMs())); err != nil {
			return nil, err
		}
	}
	if !s.state.Phase.Live() || !d.Next.Phase.Live() {
		end := variants.Ending{WasDeferred: s.state.deferred != 0, FailureLimit: s.state.Plan.rules().FailureLimit(s.counts, len(classify.WithoutOwn(next.Accepted)) > 0)}
		end.Rates = s.state.Plan.rules().RatesAtEnd(s.counts, s.state.usual, c.o.WallClock())
		end.Forced = s.evidence.Op == PromoteAll
		end.GateReplaced = s.state.input(s.evidence, s.now).Comparison.Replaced || c.gateReplaced()
		if err := c.variants.TrackRollout(tx, next, end); err != nil {
			return nil, err
		}
	}
	if err := c.o.Audit.Append(tx, service, transitionEntry(s, d, next, actor)); err != nil {
		return nil, err
	}
	if err := c.announce(tx, service, s, d, next, actor); err != nil {
		return nil, err
	}
	if !d.Next.Phase.Live() && c.o.Ended != nil {
		return next, c.o.Ended(tx, service, End{ID: d.Next.ID, Phase: d.Next.Phase, Reason: d.Next.Reason})
	}
	return next, nil
}
