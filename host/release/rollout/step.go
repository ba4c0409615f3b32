package rollout

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/host/internal/text"
	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/testrun"
	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// maxReason bounds the line that says what a rollout waits for, in bytes.
const maxReason = 1 << 10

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
	lastResort                 string // FallbackVariant
	stepsStarted               []int64
	queryFailures              []*statev1.QueryFailures
	capacity                   capacityWait
	readyForTests              bool
	draw                       *statev1.CohortDraw
	fullShareFailures          uint32
	pause                      *statev1.CanaryPause
	usual                      *statev1.Histogram
	cause                      transitionCause
}

// inStep reports whether a step has begun and is being judged.
func (s State) inStep() bool {
	return s.Phase == Progressing || s.Phase == Holding || s.Phase == Paused && s.PausedFrom != Pending
}

// Percent is the canary's share of the traffic in this state, rounded down.
func (s State) Percent() uint32 { return s.trafficShare() / units.PerPercent }

// share is the canary's share of the traffic in basis points.
func (s State) share() uint32 {
	switch {
	case s.Phase == Promoted:
		return units.FullShare
	case s.reinstated:
		return min(s.withdrawnShare, units.FullShare-verificationShare)
	case !s.inStep(), s.deferred != 0 && !s.keepSplit:
		return 0
	case s.controlSplit:
		return verdict.ControlShare
	default:
		return s.Plan.step(s.Step).GetBasisPoints()
	}
}

// trafficShare is share, unless the canary is paused.
func (s State) trafficShare() uint32 {
	if s.pause.GetActive() {
		return 0
	}
	return s.share()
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

	withdrawal bool          // see ControlRolloutRequest.withdrawal
	fleet      verdict.Fleet // Endpoints and Heartbeat override its fields
	tests      testrun.Progress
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
		s.interrupted = (s.interrupted || now.Sub(s.LastTick) > verdict.MaxOutage) && e.traffic().Quiet()
		d.Next.interrupted = s.interrupted
		d.Checks, d.Next.queryFailures = s.queryChecks(e, now)
		d.Checks = append(d.Checks, trafficChecks(s.input(e, now))...)
	} else if s.Phase.Live() && !s.inStep() && slices.ContainsFunc(s.Plan.Queries, func(q Query) bool { return q.when == beforeTraffic }) {
		d.Checks, d.Next.queryFailures = s.queryChecks(e, now)
	}
	if e.Op != NoOp {
		d.operate(s, e, now)
		return d
	}

	n := &d.Next
	served := min(verdict.MaxTick, max(0, now.Sub(s.LastTick)))
	if e.fleet.Update.GetScaledToZero() {
		served = 0
	}
	n.LastTick = now
	n.capacity.tick(e.Endpoints, served)
	switch {
	case s.deferred != 0:
		d.withdraw(s.deferred, e, s.cause, "stable available", s.Reason)
	case !s.inStep():
		d.prepare(e, served, now)
	default:
		n.countGone(e.Endpoints > 0, served, now)
		in := n.input(e, now)
		if in.SharesAbsence() {
			n.Gone = 0
		}
		n.noteCrashes(e.fleet.Crashes, in.SharesCrashes(), now)
		if d.breached(e, now) || d.obtainBaseline(in) || s.Phase == Paused {
			break
		}
		if d.togglePause(in) {
			break
		}
		d.progress(s, e, served, now)
		if d.Event == None {
			d.redraw(e, now)
		}
	}
	return d
}

// progress counts a tick of a step without a breach, and advances if it is done.
func (d *Decision) progress(s State, e Evidence, served time.Duration, now time.Time) {
	n := &d.Next
	if e.traffic().WarmupLeft > 0 {
		served = 0 // neither the step's timer nor its deadline runs
	}
	d.Missing = missing(d.Checks, e)
	lacking := withoutRunning(d.Missing)
	unreachable := e.Endpoints == 0 || e.fleet.CanaryExcluded != ""
	unmeasured := unreachable || slices.ContainsFunc(d.Checks, func(c Check) bool { return c.effects.NoData })
	if s.Phase == Progressing {
		n.Dwell += served
		if unmeasured {
			n.unmeasured += served
		}
	}
	n.noteTimeUp(now)
	blocked := s.Phase == Holding && slices.ContainsFunc(lacking, func(c Check) bool { return !c.delayed })
	if (blocked || unmeasured) && d.stall(e, served, text.Clip(listMissing(d.Missing), maxReason)) {
		return
	}
	switch {
	case s.Phase == Holding:
		if len(lacking) == 0 {
			d.move(Resumed, Progressing, "evidence", "all checks pass again")
		}
	case n.firstResultsPending(lacking, now):
	case len(lacking) > 0 && n.Dwell >= s.Plan.durationWithDelay(s.Step):
		d.move(Held, Holding, "evidence", "the step duration has elapsed, but evidence is missing: "+text.Clip(listMissing(d.Missing), maxReason))
	case n.timeLeft() > 0, len(d.Missing) > 0, !n.measuredToEnd(e.Results):
	case s.input(e, now).RetriesFullShare():
		d.begin(s.Step, now, "baseline", "no difference at 50%; repeating the step with its full share")
	case s.Plan.step(s.Step).GetApproval() && !s.approved:
		d.move(WasPaused, Paused, "approval", "awaiting approval")
		n.PausedFrom, n.awaitingApproval = Progressing, true
	case d.awaitsBoundaries(e, served):
	case s.last():
		reason, unverified := s.input(e, now).PromotionReason()
		d.Verified, n.Unverified = !unverified, unverified
		if comparegate.SelectedAsAdvisory(s.Plan.spec) {
			reason += quoteOwnChecks(d.Checks)
		}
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
	_, incomplete := n.boundaryCheck(e)
	short = short || incomplete
	neverGrew, neverStarted := short && e.fleet.NeverHealthy, n.Phase == Pending && e.Endpoints == 0
	to := Aborted
	switch {
	case n.stalled < n.Plan.deadline():
		return false
	case n.Plan.spec.GetAuto() && (neverGrew || neverStarted):
		to = RolledBack
	case !n.Plan.spec.GetAbortOnDeadline():
		return false
	}
	cause := transitionCause{kind: donav1.RolloutStatus_CAUSE_DEADLINE}
	if n.awaitsHealth(e) {
		cause.kind = donav1.RolloutStatus_CAUSE_NEVER_HEALTHY
	}
	d.withdraw(to, e, cause, "deadline", fmt.Sprintf("progress deadline of %s exceeded: %s", n.Plan.deadline(), why))
	return true
}

// obtainBaseline restarts the step with half of the traffic on stable if a check
// cannot be decided without it. A paused rollout stays paused.
func (d *Decision) obtainBaseline(in *verdict.Input) bool {
	i := slices.IndexFunc(d.Checks, func(c Check) bool { return c.effects.NeedsBaseline })
	if i < 0 || d.Next.pausedAtZero() {
		return false
	}
	n := &d.Next
	to := Progressing
	if n.Phase == Paused && !n.awaitingApproval {
		to, n.PausedFrom = Paused, Progressing
	}
	d.move(Stepped, to, "baseline", "repeating the step at 50% to compare with stable: "+d.Checks[i].Detail)
	d.newStep(n.Step, in.Now)
	n.controlSplit = true
	n.fullShareFailures = in.CountFullShareFailure()
	return true
}

// noteCrashes restarts the step's timer after a crash, because the canary must survive a whole
// step. Crashes that it shares with stable are forgotten.
func (s *State) noteCrashes(crashes uint32, shared bool, now time.Time) {
	if shared || crashes > s.crashes {
		s.timeUp, s.unmeasured = time.Time{}, s.Dwell
	}
	s.crashes = crashes
	if shared {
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

// breached rolls back if a check breached, or the canary's endpoints fail.
func (d *Decision) breached(e Evidence, now time.Time) bool {
	in := d.Next.input(e, now)
	cause, reason := in.FleetBreach()
	typed := transitionCause{kind: donav1.RolloutStatus_CAUSE_CANARY_FAILED}
	if i := firstBreach(d.Checks); i >= 0 {
		c := d.Checks[i]
		d.Decisive = &c
		cause, reason = "breach", in.BreachReason(i, c.rule())
		typed = transitionCause{donav1.RolloutStatus_CAUSE_BREACH, c.Name}
	}
	if cause != "" {
		d.withdraw(RolledBack, e, typed, cause, reason)
	}
	return cause != ""
}

// togglePause pauses the canary or gives it its share again, and reports whether it did either.
func (d *Decision) togglePause(in *verdict.Input) bool {
	pause, reason := in.NextPause()
	switch {
	case reason == "":
	case pause.GetActive():
		d.move(Held, Holding, "evidence", reason)
	default:
		d.move(Resumed, Progressing, "evidence", reason)
	}
	d.Next.pause = pause
	return reason != ""
}

// endPause ends a pause without a result, because another transition has changed the traffic.
func (s *State) endPause() {
	if p := s.pause; p.GetActive() {
		s.pause = &statev1.CanaryPause{ChangedUnix: p.ChangedUnix, Count: p.Count, Unrelated: p.Unrelated}
	}
}

// redraw draws new cohorts if the rules call for that.
func (d *Decision) redraw(e Evidence, now time.Time) {
	n := &d.Next
	var checks []verdict.Check
	for _, c := range d.Checks {
		checks = append(checks, c.rule())
	}
	draw, reason := n.input(e, now).NextDraw(checks)
	n.draw = draw
	if reason != "" {
		d.move(redrawn, n.Phase, "evidence", reason)
	}
}

// withdraw ends the rollout as RolledBack or Aborted. If stable cannot take the
// traffic, it holds instead, with the canary serving what stable cannot.
func (d *Decision) withdraw(to Phase, e Evidence, typed transitionCause, cause, reason string) {
	n := &d.Next
	if n.deferred == RolledBack {
		to = RolledBack // an abort does not cancel the quarantine
	}
	if n.deferred == 0 && n.Phase != Aborted {
		n.withdrawnShare = n.share()
	}
	if n.gated() {
		e.Endpoints, e.fleet.CanaryInUse = 0, false // it may not serve in place of stable
	} else if e.fleet.StableDown {
		n.withdrawnShare = units.FullShare // by failover
	}
	if e.fleet.StableBroken && e.Op == NoOp {
		return
	}
	if n.deferred != 0 && !n.keepSplit {
		// Stable may have been fixed since it last failed. Verification will tell.
		e.fleet.StableBroken, e.Traffic = false, Traffic{}
	}
	// A promoted variant is often the only one that runs. If it is silent, a lack of reports does
	// not show that it has stopped: the service may be quiet, or the reports may be late.
	mayServe := e.canaryServes() || n.Phase == Promoted && e.fleet.CanarySilent
	// An operator can always end a rollout that has nothing left to serve with.
	hostEndsStep := n.inStep() && e.Op == NoOp
	worthWaiting := mayServe || n.lastResort != "" || hostEndsStep
	// A queue keeps its jobs until stable returns.
	useful := n.Phase != Aborted && worthWaiting && !n.Plan.spec.GetWorker()
	if e.stableProblem() != "" && useful {
		// Standby covers missing endpoints. It does not cover failing ones.
		keep := n.inStep() && e.Endpoints > 0 && e.traffic().OnlyStableFails()
		if n.deferred != to || n.keepSplit != keep || n.reinstated {
			d.move(Held, Holding, "stable unavailable", reason)
			n.deferred, n.keepSplit, n.cause = to, keep, typed
		}
		return
	}
	event := WasAborted
	if to == RolledBack {
		event, d.Quarantine = Rollback, true
	}
	d.move(event, to, cause, reason)
	n.deferred, n.keepSplit, n.cause = 0, false, typed
}

func (d *Decision) move(event Event, to Phase, cause, reason string) {
	d.Event, d.Cause = event, cause
	d.Next.endPause()
	d.Next.Phase, d.Next.Reason, d.Next.reinstated = to, reason, false
	d.Next.cause = transitionCause{}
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
	n.endPause()
	if len(n.stepsStarted) == step {
		n.stepsStarted = append(slices.Clip(n.stepsStarted), units.ToMS(now))
	}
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
		out = append(out, endpointCheck("the canary has no eligible endpoint"))
	} else if e.fleet.CanaryExcluded != "" {
		out = append(out, endpointCheck(e.fleet.CanaryExcluded))
	} else if n := e.fleet.Disconnected; n > 0 {
		out = append(out, endpointCheck(fmt.Sprintf("%d recently lost, possibly crashed", n)))
	}
	return out
}

// endpointCheck holds a rollout whose canary cannot be given traffic.
func endpointCheck(detail string) Check {
	return Check{Name: "canary endpoint", Provider: verdict.Provider, Verdict: Missing, Detail: detail}
}

func listMissing(checks []Check) string {
	parts := make([]string, len(checks))
	for i, c := range checks {
		parts[i] = fmt.Sprintf("%s (%s)", c.Name, c.Detail)
	}
	return strings.Join(parts, "; ")
}
