package rollout

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/dodona-project/dodona/internal/comparison"
)

// The compare plugin decides whether the canary is worse than stable. This file decides how
// long a rollout waits for it: steps advance by time, except for the evidence step, which is
// the last one in which stable has enough traffic to compare with.
const (
	// With the default steps, the evidence step waits for this many of the canary's requests
	// and clients, but no longer than evidence_wait.
	wantedRequests = 700
	wantedClients  = 100
	// A concern multiplies those amounts.
	concernFactor = 3
	// maxEarlyWait is how long a concern extends another step. After that, a larger share is
	// the faster way to a verdict.
	maxEarlyWait = time.Minute

	// maxFullShareFailures is how often the canary may look worse with all traffic, each time
	// to recover with half of it.
	maxFullShareFailures = 2
)

// compareGate returns the index of the compare gate's query, or -1.
func (p Plan) compareGate() int { return slices.IndexFunc(p.spec.GetAnalysis(), comparison.IsGate) }

// evidenceStep is the last step if no step leaves stable enough traffic.
func (p Plan) evidenceStep() int {
	for i := range slices.Backward(p.Steps) {
		if share := p.step(i).GetBasisPoints(); share > 0 && share <= maxComparableShare {
			return i
		}
	}
	return len(p.Steps) - 1
}

// defaultPace reports whether the plan has the default shares and durations.
func (p Plan) defaultPace() bool {
	if p.spec.GetShareLimit() > 0 { // only the default steps are merged
		return true
	}
	if len(p.Steps) != len(defaults.Schedule) {
		return false
	}
	for i, step := range defaults.Schedule {
		if p.step(i).GetBasisPoints() != step.BasisPoints || p.duration(i) != seconds(defaults.StepSeconds) {
			return false
		}
	}
	return true
}

func (s State) gathersEvidence() bool { return s.Step == s.Plan.evidenceStep() || s.controlSplit }

// assessment is the newest from the plugin. It is zero with another gate.
func (s State) assessment(e Evidence) comparison.Assessment {
	if i := s.Plan.compareGate(); i >= 0 && i < len(e.Results) {
		return comparison.ParseAssessment(e.Results[i].Took.State)
	}
	return comparison.Assessment{}
}

// requestsLacking is how many more requests the canary must serve before it can be promoted.
func (s State) requestsLacking(a comparison.Assessment, e Evidence) uint64 {
	served, inStep := a.Compared, e.Counts.Requests-e.Counts.Errors
	switch {
	case s.Plan.spec.GetNoTraffic(), s.Step > s.Plan.evidenceStep() && !s.controlSplit:
		return 0
	case s.controlSplit:
		served = min(served, inStep)
	case s.starvesStable(), e.fleet.stableDown, e.Traffic.stableHangs():
		served = max(served, inStep)
	}
	return s.Plan.Gate.Needs(Counts{Requests: served + e.Traffic.canaryOpen.streams()})
}

// waitingFor marks a check that is making ordinary progress, and so does not hold the rollout.
func (c Check) waitingFor(format string, args ...any) Check {
	c.waiting = true
	return c.with(Missing, format, args...)
}

// adjustComparison turns the plugin's result into the gate's verdict for the current step.
func (s State) adjustComparison(c Check, e Evidence) Check {
	a := s.assessment(e)
	switch {
	case !s.inStep(), c.pending:
		return c
	case c.Began.Before(s.StepStarted) && !s.StepStarted.After(s.LastTick): // the step was repeated
		c.pending, c.noData = true, false
		return c.with(Missing, "not measured yet")
	case c.Verdict == Breach:
		return c.with(Breach, "%s; %s", c.Detail, s.Plan.acceptAdvice())
	case len(c.Result.Took.Evidence) == 0, c.Detail != c.Result.Took.Detail: // the plugin failed, or its result is stale
		return c
	}
	c.noData = false
	recent := failures(e.Traffic.Last60.Canary)
	switch {
	case e.fleet.standIn != "" && recent.value() > 0.5 && e.Traffic.canaryRecent.failing() && e.Traffic.canaryRecent.exceeds(0.5):
		return c.with(Breach, "%s recent requests failed on %s, while %s served as a last resort", recent, s.Plan.Canary, e.fleet.standIn)
	case e.fleet.stableDown && recent.value() > s.Plan.errorLimit():
		return c.with(Missing, "%s recent requests failed on %s, and %s has no eligible endpoint to compare with", recent, s.Plan.Canary, s.Plan.Stable)
	case s.failsToOpenStreams(a, e.Traffic):
		return c.with(Breach, "%d requests failed on %s, while %s has %d open streams and no failure",
			e.Traffic.Step.Canary.GetErrors(), s.Plan.Canary, s.Plan.Stable, e.Traffic.stableOpen.streams())
	case a.NoControl && e.fleet.stableDown:
		return c.with(Missing, "%s; %s has no eligible endpoint to compare with", c.Detail, s.Plan.Stable)
	case a.NoControl && s.fullShareFailures >= maxFullShareFailures:
		return c.with(Breach, "%s; this happened %d times with all traffic, and never with half of it", c.Detail, s.fullShareFailures+1)
	case a.NoControl:
		c.needsBaseline = true
		return c
	case !s.starvesStable() && e.Traffic.sharedOutage():
		c.noData = true // stops the step's timer
		return c.with(Missing, "most requests fail on both %s and %s; waiting for the shared outage to end", s.Plan.Canary, s.Plan.Stable)
	case s.gathersEvidence():
		return s.awaitEvidence(c, a, e)
	case a.Concern >= comparison.Likely && !s.last() && s.Dwell < s.Plan.duration(s.Step)+maxEarlyWait:
		return c.waitingFor("checking a possible difference: %s", c.Detail)
	}
	return c.with(Pass, "%s", a.Coverage)
}

// failsToOpenStreams covers a service that has only long-lived streams, such as WebSockets. A stream
// has no outcome until it ends, so the plugin has nothing to compare the canary's failures with.
func (s State) failsToOpenStreams(a comparison.Assessment, t Traffic) bool {
	canary, stable := failures(t.Step.Canary), failures(t.Step.Stable)
	canary.total += t.canaryOpen.streams()
	switch {
	case s.Plan.limitsErrors(), stable.total >= minBaseline: // another check decides
		return false
	case s.share() > controlShare, a.Sticky && a.Clients < minBaseline: // stable may lack failures by chance
		return false
	}
	return canary.bad >= 2*minBaseline && canary.value() > s.Plan.errorLimit() && stable.bad == 0 && t.stableOpen.streams() >= minBaseline
}

func (s State) awaitEvidence(c Check, a comparison.Assessment, e Evidence) Check {
	lacking, expired := s.requestsLacking(a, e), s.Dwell >= s.Plan.evidenceWait()
	switch {
	case s.investigates(a):
		return c.waitingFor("checking a possible difference: %s", c.Detail)
	case a.Concern >= comparison.Likely:
		return c.with(Missing, "a difference is likely, but not proven: %s; %s", c.Detail, s.Plan.acceptAdvice())
	case lacking > 0 && a.Requests == 0 && e.Counts.Requests > 0:
		return c.with(Missing, "no requests to compare yet; a request does not count if a flag or a failover chose its variant")
	case lacking > 0 && a.Requests == 0:
		return c.with(Missing, "no caller reports requests: send them through dona proxy or the SDK, or set no_traffic with gate: compare to promote on health alone")
	case lacking > 0 && expired:
		return c.with(Missing, "too little traffic: %s must serve %d more requests", s.Plan.Canary, lacking)
	case !expired && s.wantsMoreEvidence(e) && evidenceGathered(a) < 1:
		if !a.Sticky {
			return c.waitingFor("no difference so far: %d of %d requests compared", a.Compared, wantedRequests)
		}
		return c.waitingFor("no difference so far: %d of %d requests and %d of %d clients compared",
			min(a.Compared, wantedRequests), wantedRequests, min(a.ComparedClients, wantedClients), wantedClients)
	case lacking > 0:
		return c.waitingFor("no difference so far: %s must serve %d more requests", s.Plan.Canary, lacking)
	}
	return c.with(Pass, "%s", a.Coverage)
}

// investigates reports whether the evidence step still waits for a concern to be settled.
func (s State) investigates(a comparison.Assessment) bool {
	limit := s.Plan.evidenceWait()
	if a.Compared < concernFactor*wantedRequests && s.Plan.defaultPace() {
		limit *= concernFactor
	}
	if a.Concern == comparison.Possible {
		if s.Plan.spec.GetEvidenceWaitSeconds() > 0 { // many good releases raise so weak a concern
			limit = min(limit, s.Plan.evidenceWait()+maxEarlyWait)
		}
		return s.Dwell < limit && s.Plan.defaultPace() && evidenceGathered(a) < concernFactor
	}
	return s.Dwell < limit && a.Concern != comparison.NoConcern
}

// evidenceWait is how long the evidence step lasts before missing evidence holds it.
func (p Plan) evidenceWait() time.Duration {
	extra := cmp.Or(seconds(p.spec.GetEvidenceWaitSeconds()), min(seconds(defaults.EvidenceWaitSeconds), p.deadline()))
	return p.duration(p.evidenceStep()) + extra
}

// wantsMoreEvidence reports whether the evidence step waits for more than the minimum.
func (s State) wantsMoreEvidence(e Evidence) bool {
	return s.Plan.defaultPace() && !s.controlSplit && !e.fleet.stableDown && !e.Traffic.stableHangs() && !s.Plan.spec.GetNoTraffic()
}

// evidenceGathered is the fraction of the wanted evidence that the rollout has.
func evidenceGathered(a comparison.Assessment) float64 {
	return min(float64(a.Compared)/wantedRequests, float64(a.ComparedClients)/wantedClients)
}

// stableHangs reports whether callers gave up on almost all of stable's calls in this step, which
// leaves no responses to compare with.
func (t Traffic) stableHangs() bool {
	return total(t.Step.Stable.GetAbandoned()) >= max(minBaseline, 9*t.Step.Stable.GetRequests())
}

// sharedOutage reports whether most of the latest calls failed on stable, and the canary did
// no better.
func (t Traffic) sharedOutage() bool {
	stable, _ := t.stableRecent.latest(2 * minBaseline)
	canary, _ := t.canaryRecent.latest(minBaseline)
	return stable.bad >= minHung && stable.value() > 0.5 && (canary.total == 0 || canary.value() > 0.5)
}

// retriesFullShare reports whether a control split that found no difference leaves the
// canary's trouble with all traffic unexplained, because stable was healthy.
func (s State) retriesFullShare(t Traffic) bool {
	return s.controlSplit && s.fullShareFailures > 0 && s.Step > s.Plan.evidenceStep() &&
		failures(t.Step.Stable).value() <= s.Plan.errorLimit()/2 && latencyAt(t.Step.Stable, 50) <= 2*latencyAt(t.earlierStable, 50)
}

// promotionReason says what a promotion rests on. unverified means too little was measured.
func (s State) promotionReason(e Evidence) (reason string, unverified bool) {
	reason = "all steps completed and passed their checks"
	gate, a := s.Plan.compareGate(), s.assessment(e)
	switch {
	case gate < 0:
		return reason, false
	case s.Plan.spec.GetNoTraffic() && a.Compared < s.Plan.Gate.needed() && !decidesWithoutTraffic(s.Plan.spec):
		return "promoted on health checks alone, because no_traffic is set", true
	case !s.Plan.spec.GetNoTraffic() && !s.gathersEvidence() && !e.fleet.stableDown && a.Compared+e.Traffic.canaryOpen.streams() < s.Plan.Gate.needed():
		return "promoted with too little evidence: " + a.Coverage, true // an operator skipped the evidence step
	case a.Concern != comparison.NoConcern:
		return fmt.Sprintf("%s: %s; not proven: %s", reason, a.Coverage, e.Results[gate].Took.Detail), false
	case a.Compared == 0 && e.Traffic.canaryOpen.streams() > 0:
		return fmt.Sprintf("%s: %s; %d streams stayed open", reason, a.Coverage, e.Traffic.canaryOpen.streams()), false
	}
	return reason + ": " + a.Coverage, false
}

// timeToPromotion extrapolates the traffic so far. It is 0 if there is no estimate.
func (s State) timeToPromotion(e Evidence) time.Duration {
	a, evidenceStep := s.assessment(e), s.Plan.evidenceStep()
	if s.Phase != Progressing || a.Requests == 0 || len(s.stepsStarted) == 0 || e.Traffic.sharedOutage() {
		return 0
	}
	// How long the canary takes, in the evidence step, to get n more of something.
	elapsed := s.LastTick.Sub(fromMS(s.stepsStarted[0])).Seconds()
	timeFor := func(n float64, seen uint64) time.Duration {
		rate := float64(max(seen, 1)) / max(elapsed, 1) * float64(s.Plan.step(evidenceStep).GetBasisPoints()) / fullShare
		return time.Duration(n/rate) * time.Second
	}
	var left time.Duration
	for step := s.Step; step < len(s.Plan.Steps); step++ {
		duration, limit := s.Plan.durationWithDelay(step), s.Plan.evidenceWait()
		if step == s.Step {
			duration, limit = s.timeLeft(), limit-s.Dwell
		}
		if step == evidenceStep && s.wantsMoreEvidence(e) {
			wanted := max(timeFor(wantedRequests-float64(a.Compared), a.Requests), timeFor(wantedClients-float64(a.ComparedClients), a.Clients))
			duration = max(duration, min(wanted, limit))
		}
		if step == evidenceStep {
			duration = max(duration, timeFor(float64(s.requestsLacking(a, e)), a.Requests))
		}
		left += duration
	}
	return max(left, time.Second)
}
