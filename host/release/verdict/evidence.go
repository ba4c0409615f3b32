package verdict

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/callstats"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
)

// These rules decide how long the compare gate waits. Steps advance by time, except for the
// evidence step, which is the last one in which stable has enough traffic to compare with.
const (
	// The evidence step waits for this many of the canary's requests and clients, but no longer
	// than evidence_wait.
	wantedRequests = 700
	wantedClients  = 100
	// Without samples, it waits as the sequential gate does: for this many requests, and for 98%
	// confidence.
	unsampledRequests = 130
	unsampledZ        = 2.05
	// A concern multiplies those amounts.
	concernFactor = 3
	// maxEarlyWait is how long a concern extends another step. After that, a larger share is the
	// faster way to a verdict.
	maxEarlyWait = time.Minute
)

// evidenceStep is the last step if no step leaves stable enough traffic.
func (p Plan) evidenceStep() int {
	for i := range slices.Backward(p.Steps) {
		if share := p.Step(i).GetBasisPoints(); share > 0 && share <= MaxComparableShare {
			return i
		}
	}
	return len(p.Steps) - 1
}

// evidenceWait is how long the evidence step lasts before missing evidence holds it.
func (p Plan) evidenceWait() time.Duration {
	extra := cmp.Or(units.Seconds(p.Spec.GetEvidenceWaitSeconds()), min(units.Seconds(defaults.EvidenceWaitSeconds), p.Deadline()))
	return p.Duration(p.evidenceStep()) + extra
}

func (in *Input) gathersEvidence() bool { return in.Step == in.Plan.evidenceStep() || in.ControlSplit }

// likelyDifference extends a step other than the evidence step.
func (in *Input) likelyDifference(c Check) (Check, bool) {
	extends := !in.lastStep() && in.Dwell < in.Plan.Duration(in.Step)+maxEarlyWait
	return c.waitingFor("checking a possible difference: %s", c.Detail), extends && in.Comparison.Concern >= comparison.Likely
}

// suspectedRoute delays the promotion while a route keeps failing. The steps before the last do not
// wait for one client, because a larger share shows whether others fail too. Every wait is limited, because
// a suspicion may never be settled: to evidence_wait if several clients fail or no bake follows, to
// concernFactor times that while a test can still prove the fault, and otherwise to maxEarlyWait.
func (in *Input) suspectedRoute(c Check) (Check, bool) {
	p, a := in.Plan, in.Comparison
	limit := p.Duration(in.Step) + maxEarlyWait
	// Without a fallback, this is the last chance to see a rarely used route fail again.
	patient := in.waitsForEvidence() && !in.reliesOnBake()
	keepsFailing := a.Failing || a.FailsAgain && !in.reliesOnBake()
	switch {
	case !keepsFailing, a.Concern >= comparison.Likely && in.gathersEvidence(): // that step then waits anyway
		return c, false
	case a.ServerErrors && in.mayRepeatForControl() && in.Dwell >= limit: // nothing shows yet whether stable works
		c.NeedsBaseline = true
		return c.with(Missing, "%s", c.Detail), true
	case a.Testable && in.lastStep():
		limit = max(limit, concernFactor*p.evidenceWait())
	case a.Corroborated && (in.gathersEvidence() || in.lastStep()):
		limit = max(limit, p.evidenceWait())
	case !in.lastStep():
		return c, false
	case patient:
		limit = max(limit, p.evidenceWait())
	}
	return c.waitingFor("checking a possible difference: %s", c.Detail), in.Dwell < limit
}

// awaitFirstRequest keeps a rollout at its first share while nothing reports requests to either variant.
// A larger share would send the first ones to a canary that nothing has checked.
func (in *Input) awaitFirstRequest(c Check) (Check, bool) {
	t := in.Traffic
	completed := in.Comparison.Requests + in.Counts.Total + t.Step.Stable.GetRequests() + t.EarlierStable.GetRequests()
	silent := completed == 0 && len(t.CanaryOpen)+len(t.StableOpen) == 0
	unchecked := silent && in.Rehearsal.Pages == 0 && !in.sendsNothing()
	return c.with(Missing, noCallers), unchecked && in.TimeLeft == 0 && in.requestsLacking() > 0
}

const noCallers = "no caller reports requests: send them through dona proxy or the SDK, or set no_traffic to promote on health alone"

func (in *Input) awaitEvidence(c Check) (Check, bool) {
	if !in.gathersEvidence() {
		return c, false
	}
	a, lacking, expired := in.Comparison, in.requestsLacking(), in.Dwell >= in.Plan.evidenceWait()
	wantsMore := !expired && in.wantsMoreEvidence() && in.evidenceGathered() < 1
	awaitsVisitors := in.Rehearsal.Pages > 0 && a.Requests == 0
	onlyOtherCallers := a.Requests == 0 && in.Traffic.Step.Stable.GetRequests() > 0 && in.placementNote() != ""
	switch {
	case in.investigates():
		c = c.waitingFor("checking a possible difference: %s", c.Detail)
	case a.Concern >= comparison.Likely:
		c = c.with(Missing, "a difference is likely, but not proven: %s; %s", c.Detail, in.Plan.acceptAdvice())
	case in.rehearsalSuffices():
		c = in.passComparison(c)
	case lacking > 0 && in.canaryUntried():
		c = c.waitingFor("the rehearsal passed; waiting for a first visitor on %s", in.Plan.Canary)
	case lacking > 0 && awaitsVisitors:
		c = c.waitingFor("no requests yet; the rehearsal passed, and is enough if none arrive")
	case lacking > 0 && onlyOtherCallers:
		c = c.with(Missing, "no requests to compare yet, from callers that can reach both variants%s", in.placementNote())
	case lacking > 0 && a.Requests == 0 && in.Counts.Total > 0:
		c = c.with(Missing, "no requests to compare yet; a request does not count if a flag or a failover chose its variant")
	case lacking > 0 && a.Requests == 0:
		c = c.with(Missing, noCallers)
	case lacking > 0 && expired:
		c = c.with(Missing, "too little traffic: %s must serve %d more requests", in.Plan.Canary, lacking)
	case wantsMore && !a.Sticky:
		c = c.waitingFor("no difference so far: %d of %d requests compared", a.Compared, wantedRequests)
	case wantsMore:
		c = c.waitingFor("no difference so far: %d of %d requests and %d of %d clients compared",
			min(a.Compared, wantedRequests), wantedRequests, min(a.ComparedClients, wantedClients), wantedClients)
	case !expired && in.unsampledUndecided():
		c = c.waitingFor("no difference so far in %d requests; xDS clients and some other callers report fewer details, so more are required", a.Compared)
	case lacking > 0:
		c = c.waitingFor("no difference so far: %s must serve %d more requests", in.Plan.Canary, lacking)
	default:
		c = in.passComparison(c)
	}
	fixes := in.Traffic.StableRecent.Broken() && in.Traffic.CanaryRecent.Serving(latestCalls)
	if fixes && c.Waiting && a.Concern == comparison.NoConcern {
		c.Detail += fmt.Sprintf("; %s is failing, so to skip the wait, run: dona rollout promote %s --all", in.Plan.Stable, in.Plan.Spec.GetService())
	}
	return c, true
}

// investigates reports whether the evidence step still waits for a concern to be settled.
func (in *Input) investigates() bool {
	p, a := in.Plan, in.Comparison
	limit := p.evidenceWait()
	if a.Compared < concernFactor*wantedRequests && in.waitsForEvidence() {
		limit *= concernFactor
	}
	if a.Concern != comparison.Possible {
		return in.Dwell < limit && a.Concern != comparison.NoConcern
	}
	if p.Spec.GetEvidenceWaitSeconds() > 0 || a.Ordinary { // many good releases raise so weak a concern
		limit = min(limit, p.evidenceWait()+maxEarlyWait)
	}
	if in.reliesOnBake() {
		limit = min(limit, p.Duration(in.Step)+maxEarlyWait)
	}
	return in.Dwell < limit && in.waitsForEvidence() && in.evidenceGathered() < concernFactor
}

// waitsForEvidence reports whether the settings call for wantedRequests.
func (in *Input) waitsForEvidence() bool {
	p := in.Plan
	requested := p.Spec.GetEvidenceWaitSeconds() > 0 && !in.Fleet.InheritedWait
	patient := requested || !p.hurries()
	return p.DefaultPace() || patient && p.hasControl()
}

// hurries reports whether the user has chosen shorter steps than the default ones. Their author wants
// speed, which a wait of ten minutes would undo.
func (p Plan) hurries() bool {
	usual := units.Seconds(defaults.StepSeconds)
	var total time.Duration
	hasShortStep := false
	for step := range p.Steps {
		total += p.Duration(step)
		hasShortStep = hasShortStep || p.Duration(step) < usual
	}
	return hasShortStep && total < usual*time.Duration(len(defaults.Schedule))
}

// hasControl reports whether any step leaves stable enough traffic to compare with.
func (p Plan) hasControl() bool {
	return p.Step(p.evidenceStep()).GetBasisPoints() <= MaxComparableShare
}

// canGatherEvidence reports whether waiting would add to the comparison.
func (in *Input) canGatherEvidence() bool {
	noControl := in.Fleet.StableDown || in.Traffic.stableHangs() || in.placedApart()
	return !noControl && !in.ControlSplit && !in.Plan.Spec.GetNoTraffic()
}

// wantsMoreEvidence reports whether the evidence step waits for more than the minimum.
func (in *Input) wantsMoreEvidence() bool { return in.canGatherEvidence() && in.waitsForEvidence() }

// unsampledUndecided reports whether a comparison without samples is still too small to rule out
// an excess of failures. Such callers had the sequential gate by default, which waits as long.
func (in *Input) unsampledUndecided() bool {
	a := in.Comparison
	limited := slices.Contains(a.Accepted, classify.Failure.String())
	if a.Unsampled == nil || limited {
		return false
	}
	_, highestExcess := a.Unsampled.Excess(unsampledZ)
	tooFew := a.Compared < unsampledRequests || highestExcess > in.Plan.ErrorLimit()
	return tooFew && in.Plan.hasControl() && in.canGatherEvidence()
}

// evidenceGathered is the fraction of the wanted evidence that the rollout has.
func (in *Input) evidenceGathered() float64 {
	a := in.Comparison
	return min(float64(a.Compared)/wantedRequests, float64(a.ComparedClients)/wantedClients)
}

// stableHangs reports whether callers gave up on almost all of stable's calls in this step, which
// leaves no responses to compare with.
func (t Traffic) stableHangs() bool {
	return callstats.Total(t.Step.Stable.GetAbandoned()) >= max(minBaseline, 9*t.Step.Stable.GetRequests())
}

// requestsLacking is how many more requests the canary must serve before it can be promoted.
func (in *Input) requestsLacking() uint64 {
	served, inStep := in.Comparison.Compared, in.Counts.Total-in.Counts.Bad
	switch {
	case in.Plan.Spec.GetNoTraffic(), in.Step > in.Plan.evidenceStep() && !in.ControlSplit, in.rehearsalSuffices():
		return 0
	case in.leavesEvidenceToBake():
		return 0
	case in.placedApart():
		served = max(served, inStep)
	case in.ControlSplit:
		served = min(served, inStep)
	case in.starvesStable(), in.Fleet.StableDown, in.Traffic.stableHangs():
		served = max(served, inStep)
	}
	return in.Plan.Limit.Needs(served + in.Traffic.CanaryOpen.Streams())
}

// RequestsNeeded is how many more requests a live rollout requires, for its status.
func (in *Input) RequestsNeeded() uint64 {
	switch {
	case in.Plan.noStepMinimum && in.Plan.advisory:
		return 0
	case in.Plan.noStepMinimum:
		return in.requestsLacking()
	case in.Plan.Spec.GetNoTraffic(), in.sendsNothing():
		return 0
	}
	return in.Plan.Limit.Needs(in.Counts.Total + in.Traffic.CanaryOpen.Streams())
}

// TimeToPromotion extrapolates the traffic of a rollout that is progressing. It is 0 if there is
// no estimate.
func (in *Input) TimeToPromotion() time.Duration {
	p, a, evidenceStep := in.Plan, in.Comparison, in.Plan.evidenceStep()
	measuring := p.comparisonDecides() && a.Requests > 0 && !in.FirstStepStarted.IsZero()
	// Nothing tells when a suspicion will be settled, or when a first visitor will arrive.
	suspects := a.Concern >= comparison.Likely || in.gathersEvidence() && in.investigates()
	waits := !in.leavesEvidenceToBake()
	// While stable is down, the comparison omits the requests that fail over, so it understates the
	// traffic. The length of the evidence step also depends on whether stable returns.
	dependsOnStable := in.Fleet.StableDown && in.Step <= evidenceStep
	unknownWait := in.canaryUntried() || dependsOnStable
	suspects = suspects || a.Failing || in.keepsFailingUsers()
	openEnded := suspects || waits && unknownWait
	if !measuring || openEnded || in.hasSharedFault() {
		return 0
	}
	var left time.Duration
	for step := in.Step; step < len(p.Steps); step++ {
		duration, limit := p.DurationWithDelay(step), p.evidenceWait()
		if step == in.Step {
			duration, limit = in.TimeLeft, limit-in.Dwell
		}
		if step == evidenceStep && waits && in.wantsMoreEvidence() {
			wanted := max(in.timeToGet(wantedRequests-float64(a.Compared), a.Requests), in.timeToGet(wantedClients-float64(a.ComparedClients), a.Clients))
			duration = max(duration, min(wanted, limit))
		}
		if step == evidenceStep && waits {
			required := in.timeToGet(float64(in.requestsLacking()), a.Requests)
			if in.Rehearsal.Pages > 0 {
				required = min(required, limit)
			}
			duration = max(duration, required)
		}
		left += duration
	}
	return max(left, time.Second)
}

// timeToGet is how long the canary takes, in the evidence step, to get n more of something of which
// both variants have had seen.
func (in *Input) timeToGet(n float64, seen uint64) time.Duration {
	elapsed := in.LastTick.Sub(in.FirstStepStarted).Seconds()
	share := float64(in.Plan.Step(in.Plan.evidenceStep()).GetBasisPoints()) / units.FullShare
	rate := float64(max(seen, 1)) / max(elapsed, 1) * share
	return time.Duration(n/rate) * time.Second
}
