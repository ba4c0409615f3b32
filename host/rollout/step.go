package rollout

import (
	"fmt"
	"slices"
	"strings"
	"time"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	// maxTick is the most dwell one tick adds: a host that was away, or a clock
	// that stepped, serves no more than that.
	maxTick = 2 * time.Second
	// goneBeats is how many heartbeats a canary may be without a legal endpoint.
	goneBeats = 3
	// restartBeats replaces goneBeats for a canary that left gracefully.
	restartBeats = 24
	// maxOutage is the longest gap between ticks after which earlier reports still
	// describe the canary.
	maxOutage = 10 * time.Second
	// maxReason bounds the line that says what a rollout waits for, in bytes.
	maxReason = 1 << 10
)

// State is a rollout between two ticks. Times are of the store's clock.
type State struct {
	ID          string
	Plan        Plan // shared: not to be changed
	Phase       Phase
	PausedFrom  Phase // Paused: where Resume goes back to
	Step        int   // index into Plan.Steps; means nothing before the first step
	StepStarted time.Time
	Dwell       time.Duration // served in this step
	LastTick    time.Time
	GoneSince   time.Time     // when a tick first saw no legal canary endpoint; zero = there is one
	Gone        time.Duration // ticked since
	Reason      string        // why this phase; one line
	Unverified  bool          // promoted without the evidence

	// See statev1.Rollout for the meaning of these fields.
	unmeasured, stalled        time.Duration
	timeUp, crashesSince       time.Time
	awaitingApproval, approved bool
	controlSplit, keepSplit    bool
	interrupted, reinstated    bool
	deferred                   Phase
	crashes, withdrawnShare    uint32
	fallback                   string
	stepsStarted               []int64
	queryFailures              []*statev1.QueryFailures
	capacity                   capacityWait
	readyForTests              bool
	draw                       *statev1.CohortDraw
	fullShareFailures          uint32
}

// inStep reports whether a step has begun and is being judged.
func (s State) inStep() bool {
	return s.Phase == Progressing || s.Phase == Holding || s.Phase == Paused && s.PausedFrom != Pending
}

// Percent is the canary's share of the traffic in this state, rounded down.
func (s State) Percent() uint32 { return s.share() / perPercent }

// share is the canary's share of the traffic in basis points.
func (s State) share() uint32 {
	switch {
	case s.Phase == Promoted:
		return fullShare
	case s.reinstated:
		return min(s.withdrawnShare, fullShare-trialShare)
	case !s.inStep(), s.deferred != 0 && !s.keepSplit:
		return 0
	case s.controlSplit:
		return controlShare
	default:
		return s.Plan.step(s.Step).GetBasisPoints()
	}
}

// timeLeft is how much longer the step must be observed.
func (s State) timeLeft() time.Duration {
	return max(0, s.Plan.durationWithDelay(s.Step)-(s.Dwell-s.unmeasured))
}

func (s State) last() bool { return s.Step == len(s.Plan.Steps)-1 }

// Evidence is everything a decision rests on, read at one instant.
type Evidence struct {
	Op        Op     // what an operator asks; NoOp at a tick
	OpReason  string // the operator's own words
	Endpoints int    // legal endpoints of the canary
	Heartbeat time.Duration
	Counts    Counts
	Results   []Result // the newest of each query, in the plan's order; may be short
	Traffic   Traffic

	fleet fleet
}

// Decision is what Step decided. With Event None and Refused empty, Next
// differs from the state before only in its timers.
type Decision struct {
	Next    State
	Event   Event
	Refused string // an operator's verb that this state does not allow, and why

	Checks     []Check // the queries in the plan's order, then the built-in checks, which start with the first step
	Missing    []Check // those of them that kept it from going on
	Cause      string  // what moved it: breach, canary gone, evidence, dwell, operator, endpoint
	Decisive   *Check  // the check that breached; nil when none did
	NewStep    bool    // Next begins a step: counts and dwell start at nothing
	Quarantine bool    // the canary must not be picked any more
	Verified   bool    // dwell served and every check passed when it moved
}

// Step decides what happens to a rollout now: at most one transition, in the
// order operator, breach, dwell, missing, advance. It is pure: it reads nothing
// but its arguments and changes none of them.
func Step(s State, e Evidence, now time.Time) Decision {
	d := Decision{Next: s}
	if undo := e.Op == RollBack && (s.Phase == Promoted || s.Phase == Aborted); !s.Phase.Live() && !undo {
		if e.Op != NoOp {
			d.Refused = fmt.Sprintf("the rollout is %s and has already ended", s.Phase)
		}
		return d
	}
	if s.inStep() && s.deferred == 0 {
		s.interrupted = (s.interrupted || now.Sub(s.LastTick) > maxOutage) && e.Traffic.quiet()
		d.Next.interrupted = s.interrupted
		d.Checks, d.Next.queryFailures = s.queryChecks(e, now)
		d.Checks = append(d.Checks, s.trafficChecks(e, now)...)
	} else if s.Phase.Live() && !s.inStep() && slices.ContainsFunc(s.Plan.Queries, func(q Query) bool { return q.when == beforeTraffic }) {
		d.Checks, d.Next.queryFailures = s.queryChecks(e, now)
	}
	if e.Op != NoOp {
		d.operate(s, e, now)
		return d
	}

	n := &d.Next
	served := min(maxTick, max(0, now.Sub(s.LastTick)))
	if e.fleet.update.GetScaledToZero() {
		served = 0
	}
	n.LastTick = now
	n.capacity.tick(e.Endpoints, served)
	switch {
	case s.deferred != 0:
		d.withdraw(s.deferred, e, "stable available", s.Reason)
	case !s.inStep():
		d.prepare(e, served, now)
	default:
		n.countGone(e.Endpoints > 0, served, now)
		if e.fleet.stableDown && s.Plan.excusesSharedFaults() {
			n.Gone = 0 // a shared outage
		}
		n.noteCrashes(e.fleet, now)
		if !d.breached(e) && !d.obtainBaseline(now) && s.Phase != Paused {
			if d.progress(s, e, served, now); d.Event == None {
				d.redraw(e, now)
			}
		}
	}
	return d
}

// progress counts a tick of a step without a breach, and advances if it is done.
func (d *Decision) progress(s State, e Evidence, served time.Duration, now time.Time) {
	n := &d.Next
	if e.Traffic.warmupLeft > 0 {
		served = 0 // neither the step's timer nor its deadline runs
	}
	d.Missing = missing(d.Checks, e)
	lacking := withoutRunning(d.Missing)
	unmeasured := e.Endpoints == 0 || slices.ContainsFunc(d.Checks, func(c Check) bool { return c.noData })
	if s.Phase == Progressing {
		n.Dwell += served
		if unmeasured {
			n.unmeasured += served
		}
	}
	n.noteTimeUp(now)
	blocked := s.Phase == Holding && slices.ContainsFunc(lacking, func(c Check) bool { return !c.delayed })
	if (blocked || unmeasured) && d.stall(e, served, clip(listMissing(d.Missing), maxReason)) {
		return
	}
	switch {
	case s.Phase == Holding:
		if len(lacking) == 0 {
			d.move(Resumed, Progressing, "evidence", "all checks pass again")
		}
	case n.firstResultsPending(lacking, now):
	case len(lacking) > 0 && n.Dwell >= s.Plan.durationWithDelay(s.Step):
		d.move(Held, Holding, "evidence", "the step duration has elapsed, but evidence is missing: "+clip(listMissing(d.Missing), maxReason))
	case n.timeLeft() > 0, len(d.Missing) > 0, !n.measuredToEnd(e.Results):
	case s.retriesFullShare(e.Traffic):
		d.begin(s.Step, now, "baseline", "no difference at 50%; repeating the step with its full share")
	case s.Plan.step(s.Step).GetApproval() && !s.approved:
		d.move(WasPaused, Paused, "approval", "awaiting approval")
		n.PausedFrom, n.awaitingApproval = Progressing, true
	case s.last():
		reason, unverified := s.promotionReason(e)
		d.Verified, n.Unverified = !unverified, unverified
		d.move(Promote, Promoted, "dwell", reason)
	case d.awaitCapacity(e, served):
		d.Verified = true
		d.begin(s.Step+1, now, "dwell", "the previous step completed and passed its checks")
	}
}

// stall counts time without progress, and reports whether that ended the rollout. An
// automatic rollout always ends if its canary does not start.
func (d *Decision) stall(e Evidence, elapsed time.Duration, why string) bool {
	n := &d.Next
	n.stalled += elapsed
	_, short := n.capacityCheck(e)
	to := Aborted
	switch {
	case n.stalled < n.Plan.deadline():
		return false
	case n.Plan.spec.GetAuto() && (short && e.fleet.neverHealthy || n.Phase == Pending && e.Endpoints == 0):
		to = RolledBack
	case !n.Plan.spec.GetAbortOnDeadline():
		return false
	}
	d.withdraw(to, e, "deadline", fmt.Sprintf("progress deadline of %s exceeded: %s", n.Plan.deadline(), why))
	return true
}

// obtainBaseline restarts the step with half of the traffic on stable if a check
// cannot be decided without it. A paused rollout stays paused.
func (d *Decision) obtainBaseline(now time.Time) bool {
	i := slices.IndexFunc(d.Checks, func(c Check) bool { return c.needsBaseline })
	if i < 0 {
		return false
	}
	n := &d.Next
	to := Progressing
	if n.Phase == Paused && !n.awaitingApproval {
		to, n.PausedFrom = Paused, Progressing
	}
	d.move(Stepped, to, "baseline", "repeating the step at 50% to compare with stable: "+d.Checks[i].Detail)
	d.newStep(n.Step, now)
	n.controlSplit = true
	if n.fullShareFailures++; i != n.Plan.compareGate() {
		n.fullShareFailures = 0 // other checks are decided at 50%
	}
	return true
}

// noteCrashes restarts the step's timer after a crash, because the canary must survive a whole
// step. With the compare gate, crashes are forgotten while an outage keeps stable down too.
func (s *State) noteCrashes(f fleet, now time.Time) {
	shared := s.Plan.compareGate() >= 0 && f.stableDown && f.stableCrashed && (f.crashes > s.crashes || f.disconnected > 0)
	if shared || f.crashes > s.crashes {
		s.timeUp, s.unmeasured = time.Time{}, s.Dwell
	}
	if s.crashes = f.crashes; shared {
		s.crashes, s.crashesSince = 0, now
	}
}

func (s *State) countGone(present bool, served time.Duration, now time.Time) {
	switch {
	case present:
		s.GoneSince, s.Gone = time.Time{}, 0
	case s.GoneSince.IsZero():
		s.GoneSince, s.Gone = now, 0
	default:
		s.Gone += served
	}
}

// breached rolls back if a check breached, or the canary keeps crashing or is gone.
func (d *Decision) breached(e Evidence) bool {
	n := d.Next
	beats := goneBeats
	if n.GoneSince.Sub(e.fleet.drained) <= maxTick+goneBeats*e.Heartbeat {
		beats = restartBeats
	}
	maxGone, period := time.Duration(beats)*e.Heartbeat, fmt.Sprintf("%d heartbeats", beats)
	if e.fleet.update != nil && (beats == restartBeats || n.crashes == 0) { // a replacement pod may need a new node
		maxGone = max(maxGone, n.Plan.deadline())
		period = maxGone.String()
	}
	switch i := firstBreach(d.Checks); {
	case i >= 0:
		c := d.Checks[i]
		d.Decisive = &c
		reason := c.Detail + timeoutAdvice(c, e.Traffic) + reportedBy(c, e.Traffic)
		if i != n.Plan.compareGate() { // whose detail is a complete sentence
			reason = c.Name + ": " + reason
		}
		d.withdraw(RolledBack, e, "breach", reason)
	case n.crashes > n.Plan.maxCrashes():
		d.withdraw(RolledBack, e, "crashes", fmt.Sprintf("crashes of %s during the rollout: %d (limit %d)", n.Plan.Canary, n.crashes, n.Plan.maxCrashes())+e.fleet.crashNote())
	case !n.GoneSince.IsZero() && n.Gone >= maxGone:
		d.withdraw(RolledBack, e, "canary gone", fmt.Sprintf("no eligible endpoint of %s for %s", n.Plan.Canary, period)+e.fleet.crashNote())
	default:
		return false
	}
	return true
}

// withdraw ends the rollout as RolledBack or Aborted. If stable cannot take the
// traffic, it holds instead, with the canary serving what stable cannot.
func (d *Decision) withdraw(to Phase, e Evidence, cause, reason string) {
	n := &d.Next
	if n.deferred == RolledBack {
		to = RolledBack // an abort does not cancel the quarantine
	}
	if n.deferred == 0 && n.Phase != Aborted {
		n.withdrawnShare = n.share()
	}
	if n.gated() {
		e.Endpoints, e.fleet.canaryInUse = 0, false // it may not serve in place of stable
	} else if e.fleet.stableDown {
		n.withdrawnShare = fullShare // by failover
	}
	if e.fleet.stableBroken && e.Op == NoOp {
		return
	}
	if n.deferred != 0 && !n.keepSplit {
		// Stable may have been fixed since it last failed. Verification will tell.
		e.fleet.stableBroken, e.Traffic = false, Traffic{}
	}
	// An operator can always end a rollout that has nothing left to serve with.
	useful := n.Phase != Aborted && (e.canaryServes() || n.fallback != "" || n.inStep() && e.Op == NoOp)
	if e.stableProblem() != "" && useful {
		// Standby covers missing endpoints. It does not cover failing ones.
		keep := n.inStep() && e.Endpoints > 0 && e.Traffic.stableFailing()
		if n.deferred != to || n.keepSplit != keep || n.reinstated {
			d.move(Held, Holding, "stable unavailable", reason)
			n.deferred, n.keepSplit = to, keep
		}
		return
	}
	event := WasAborted
	if to == RolledBack {
		event, d.Quarantine = Rollback, true
	}
	d.move(event, to, cause, reason)
	n.deferred, n.keepSplit = 0, false
}

func (d *Decision) move(event Event, to Phase, cause, reason string) {
	d.Event, d.Cause = event, cause
	d.Next.Phase, d.Next.Reason, d.Next.reinstated = to, reason, false
	if to != Paused {
		d.Next.PausedFrom, d.Next.awaitingApproval = 0, false
	}
}

func (d *Decision) begin(step int, now time.Time, cause, reason string) {
	d.move(Stepped, Progressing, cause, reason)
	d.newStep(step, now)
}

func (d *Decision) newStep(step int, now time.Time) {
	n := &d.Next
	d.NewStep = true
	n.Step, n.StepStarted, n.LastTick = step, now, now
	n.Dwell, n.GoneSince, n.Gone = 0, time.Time{}, 0
	n.unmeasured, n.stalled, n.queryFailures, n.timeUp = 0, 0, nil, time.Time{}
	n.awaitingApproval, n.approved, n.controlSplit = false, false, false
	n.readyForTests = false
	if len(n.stepsStarted) == step {
		n.stepsStarted = append(slices.Clip(n.stepsStarted), toMS(now))
	}
}

// trafficChecks are the built-in checks as they apply to this rollout.
func (s State) trafficChecks(e Evidence, now time.Time) []Check {
	checks := s.builtinChecks(e, now)
	for i, c := range checks {
		checks[i] = s.waiveWithoutTraffic(c, e)
	}
	return checks
}

// waiveWithoutTraffic passes an undecided check of the callers' reports if the service is
// declared to get no requests. A breach still counts.
func (s State) waiveWithoutTraffic(c Check, e Evidence) Check {
	if !s.Plan.spec.GetNoTraffic() || c.Verdict != Missing || c.needsBaseline && e.Counts.Errors > 0 {
		return c
	}
	c.needsBaseline = false
	return c.with(Pass, "no requests are required")
}

func firstBreach(checks []Check) int {
	return slices.IndexFunc(checks, func(c Check) bool { return c.Verdict == Breach && !c.advisory })
}

// missing is what a rollout needs and does not have: checks without a verdict,
// and a canary to send traffic to.
func missing(checks []Check, e Evidence) []Check {
	var out []Check
	for _, c := range checks {
		if c.Verdict != Pass && !c.advisory {
			out = append(out, c)
		}
	}
	if e.Endpoints == 0 {
		out = append(out, Check{Name: "canary endpoint", Provider: gateProvider, Verdict: Missing, Detail: "the canary has no eligible endpoint"})
	} else if n := e.fleet.disconnected; n > 0 {
		out = append(out, Check{Name: "canary endpoint", Provider: gateProvider, Verdict: Missing, Detail: fmt.Sprintf("%d recently lost, possibly crashed", n)})
	}
	return out
}

func listMissing(checks []Check) string {
	parts := make([]string, len(checks))
	for i, c := range checks {
		parts[i] = fmt.Sprintf("%s (%s)", c.Name, c.Detail)
	}
	return strings.Join(parts, "; ")
}
