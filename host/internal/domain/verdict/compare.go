package verdict

import (
	"fmt"

	"github.com/dodona-project/dodona/host/internal/domain/tally"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// The compare gate's plugin decides whether the canary is worse than stable. These rules cover
// the cases in which it has nothing to compare with.

const (
	// maxFullShareFailures is how often the canary may look worse with all traffic, each time to
	// recover with half of it.
	maxFullShareFailures = 2

	// A service with only streams breaches at minFailedOpens failures on the canary, if stable has
	// minStableStreams open and the streams come from minStreamClients.
	minFailedOpens   = 20
	minStableStreams = 10
	minStreamClients = 10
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
	recent, latest := tally.Failures(in.Traffic.Last60.Canary), in.Traffic.CanaryRecent
	failing := mostly(recent) && latest.Broken() && latest.Exceeds(mostRate)
	if in.Fleet.StandIn == "" || !failing {
		return c, false
	}
	return c.with(Breach, "%s recent requests failed on %s, while %s served as a last resort", recent, in.Plan.Canary, in.Fleet.StandIn), true
}

// failingWithoutStable holds, because whatever took stable down may also cause the failures.
func (in *Input) failingWithoutStable(c Check) (Check, bool) {
	recent := tally.Failures(in.Traffic.Last60.Canary)
	if !in.Fleet.StableDown || recent.Value() <= in.Plan.ErrorLimit() {
		return c, false
	}
	return c.with(Missing, "%s recent requests failed on %s, and %s has no eligible endpoint to compare with", recent, in.Plan.Canary, in.Plan.Stable), true
}

// failsToOpenStreams covers a service that has only long-lived streams, such as WebSockets. A
// stream has no outcome until it ends, so the plugin sees no calls to stable.
func (in *Input) failsToOpenStreams(c Check) (Check, bool) {
	t := in.Traffic
	canary, stable := tally.Failures(t.Step.Canary), tally.Failures(t.Step.Stable)
	canary.Total += t.CanaryOpen.Streams()
	fewClients := in.Comparison.Sticky && in.Comparison.Clients < minStreamClients
	switch {
	case !in.Plan.noErrorLimit, stable.Total >= minBaseline: // another check decides
		return c, false
	case in.Share > ControlShare, fewClients: // stable may lack failures by chance
		return c, false
	case canary.Bad < minFailedOpens, canary.Value() <= in.Plan.ErrorLimit():
		return c, false
	case stable.Bad > 0, t.StableOpen.Streams() < minStableStreams:
		return c, false
	}
	return c.with(Breach, "%d requests failed on %s, while %s has %d open streams and no failure",
		canary.Bad, in.Plan.Canary, in.Plan.Stable, t.StableOpen.Streams()), true
}

// worseWithAllTraffic repeats the step at 50% to find out whether the canary is the cause.
func (in *Input) worseWithAllTraffic(c Check) (Check, bool) {
	switch {
	case !in.Comparison.NoControl, in.awaitsTest():
		return c, false
	case in.Fleet.StableDown:
		return c.with(Missing, "%s; %s has no eligible endpoint to compare with", c.Detail, in.Plan.Stable), true
	case in.FullShareFailures >= maxFullShareFailures:
		return c.with(Breach, "%s; this happened %d times with all traffic, and never with half of it", c.Detail, in.FullShareFailures+1), true
	}
	c.NeedsBaseline = true
	return c, true
}

// awaitsTest reports whether a test of a route is running. A repetition or a draw would take away its
// clients. In turn, no test begins during a repetition.
func (in *Input) awaitsTest() bool {
	return in.Comparison.Testable && !in.ControlSplit && in.Dwell < in.Plan.evidenceWait()
}

// CountFullShareFailure returns FullShareFailures after the check at an index has asked for a
// baseline. Only the compare gate tries again with all traffic.
func (in *Input) CountFullShareFailure(check int) uint32 {
	if check != in.Plan.ComparisonQuery() {
		return 0
	}
	return in.FullShareFailures + 1
}

// RetriesFullShare reports whether a repetition at 50% found no difference and leaves the
// canary's trouble with all traffic unexplained, because stable was healthy.
func (in *Input) RetriesFullShare() bool {
	t := in.Traffic
	repeated := in.ControlSplit && in.FullShareFailures > 0 && in.Step > in.Plan.evidenceStep()
	fewFailures := tally.Failures(t.Step.Stable).Value() <= in.Plan.ErrorLimit()/2
	healthy := fewFailures && tally.Latency(t.Step.Stable, 50) <= 2*tally.Latency(t.EarlierStable, 50)
	return repeated && healthy && in.wasPlacedAlike()
}
