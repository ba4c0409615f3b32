package verdict

import (
	"fmt"
	"slices"

	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/callstats"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// The compare gate's plugin decides whether the canary is worse than stable. These rules cover
// the cases in which it has nothing to compare with.

const (
	// maxFullShareFailures is how often the canary may look worse with all traffic, each time to
	// recover with half of it.
	maxFullShareFailures = 2
)

// earlierAttempt discards a result from before the step was repeated.
func (in *Input) earlierAttempt(c Check) (Check, bool) {
	repeated := in.Comparison.Began.Before(in.StepStarted) && !in.StepStarted.After(in.LastTick)
	c.Pending = true
	c.NoData = false
	return c.with(Missing, "not measured yet").because(donav1.AnalysisResult_CAUSE_NOT_MEASURED), repeated
}

func (in *Input) provenDifference(c Check) (Check, bool) {
	return c.with(Breach, "%s; %s", c.Detail, in.Plan.acceptAdvice()), c.Verdict == Breach && in.describeWorseStable() == ""
}

// provenButStableIsWorse holds, because a rollback would give the canary's users more failures. It
// follows sharedFault, which rolls back a canary that causes stable's failures.
func (in *Input) provenButStableIsWorse(c Check) (Check, bool) {
	if c.Verdict != Breach {
		return c, false
	}
	return c.with(Missing, "%s; %s is not rolled back, because %s; repair either version, or run: dona rollout rollback %s",
		c.Detail, in.Plan.Canary, in.describeWorseStable(), in.Plan.Spec.GetService()), true
}

func (p Plan) acceptAdvice() string {
	return fmt.Sprintf("if that is intended, run: dona rollout accept %s --variant %s", p.Spec.GetService(), p.Canary)
}

// noResult keeps the explanation of a plugin that failed, or whose result is stale.
func (in *Input) noResult(c Check) (Check, bool) { return c, !in.Comparison.Usable }

// worseThanLastResort compares the canary with a variant that serves well while stable is down.
func (in *Input) worseThanLastResort(c Check) (Check, bool) {
	recent, latest := callstats.Failures(in.Traffic.Last60.Canary), in.Traffic.CanaryRecent
	failing := mostly(recent) && latest.Broken() && latest.Exceeds(mostRate)
	if in.Fleet.StandIn == "" || !failing {
		return c, false
	}
	return c.with(Breach, "%s recent requests failed on %s, while %s served as a last resort", recent, in.Plan.Canary, in.Fleet.StandIn), true
}

// failingWithoutStable holds, because whatever took stable down may also cause the failures.
func (in *Input) failingWithoutStable(c Check) (Check, bool) {
	recent := callstats.Failures(in.Traffic.Last60.Canary)
	if !in.Fleet.StableDown || recent.Value() <= in.Plan.ErrorLimit() {
		return c, false
	}
	return c.with(Missing, "%s recent requests failed on %s, and %s has no eligible endpoint to compare with", recent, in.Plan.Canary, in.Plan.Stable), true
}

// worseWithAllTraffic repeats the step at 50% to find out whether the canary is the cause.
func (in *Input) worseWithAllTraffic(c Check) (Check, bool) {
	switch {
	case !in.Comparison.NoControl, in.awaitsTest():
		return c, false
	case in.Fleet.StableDown:
		return c.with(Missing, "%s; %s has no eligible endpoint to compare with", c.Detail, in.Plan.Stable), true
	}
	c.NeedsBaseline = true
	return in.limitRepetitions(c), true
}

// justifiesRepetition reports whether a check may ask for a repetition at 50%. With the compare gate, three
// of them roll back, so a difference that is not clear must first have lasted.
func (in *Input) justifiesRepetition(isClear bool) bool {
	lasted := in.Now.Sub(in.StepStarted) >= in.Plan.Duration(in.Step)+maxEarlyWait
	return isClear || lasted || !in.Plan.comparisonDecides()
}

// limitRepetitions turns a check that asks for a repetition at 50% into a breach, if the last ones found nothing.
func (in *Input) limitRepetitions(c Check) Check {
	if !c.NeedsBaseline || in.FullShareFailures < maxFullShareFailures {
		return c
	}
	c.NeedsBaseline = false
	return c.with(Breach, "%s; this happened %d times with all traffic, and never with half of it", c.Detail, in.FullShareFailures+1)
}

// awaitsTest reports whether a test of a route is running. A repetition or a draw would take away its
// clients. In turn, no test begins during a repetition.
func (in *Input) awaitsTest() bool {
	return in.Comparison.Testable && !in.ControlSplit && in.Dwell < in.Plan.evidenceWait()
}

// CountFullShareFailure returns FullShareFailures after a check has asked for a baseline. Only the
// compare gate tries again with all traffic.
func (in *Input) CountFullShareFailure() uint32 {
	if !in.Plan.comparisonDecides() {
		return 0
	}
	return in.FullShareFailures + 1
}

// RetriesFullShare reports whether a repetition at 50% found no difference and leaves the
// canary's trouble with all traffic unexplained, because stable was healthy.
func (in *Input) RetriesFullShare() bool {
	repeated := in.ControlSplit && in.FullShareFailures > 0 && in.Step > in.Plan.evidenceStep()
	return repeated && !in.stableStruggles() && in.wasPlacedAlike()
}

// stableStruggles reports whether stable is worse in this step than it was before, or close to a
// limit that applies to a route or that the user has set.
func (in *Input) stableStruggles() bool {
	p, now, before := in.Plan, in.Traffic.Step.Stable, in.Traffic.EarlierStable
	// Abandoned calls get a margin, because long polls make their rate vary.
	hangsMore := callstats.Rates{Canary: callstats.Unanswered(now), Stable: callstats.Unanswered(before)}.Worse(comparison.FailureLimit, passZ)
	failsMore := hangsMore || callstats.Rates{Canary: callstats.Failures(now), Stable: callstats.Failures(before)}.Worse(minUsualRate, passZ)
	routeFails := slices.ContainsFunc(in.Traffic.Routes, func(r *statev1.RouteCounts) bool {
		return callstats.Rate{Bad: r.GetTotal().GetStableErrors(), Total: r.GetTotal().GetStableRequests()}.Value() > p.ErrorLimit()/2
	})
	nearErrorLimit := routeFails || !p.noErrorLimit && callstats.Failures(now).Value() > p.ErrorLimit()/2
	slower := callstats.Latency(now, 50) > 2*callstats.Latency(before, 50)
	limit := units.Millis(uint64(p.Spec.GetMaxLatencyMs()))
	nearLatencyLimit := limit > 0 && callstats.Latency(now, p.percentile()) > limit/2
	nearLimit := nearErrorLimit || nearLatencyLimit
	return failsMore || slower || nearLimit
}
