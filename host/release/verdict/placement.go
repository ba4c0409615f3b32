package verdict

import (
	"cmp"
	"fmt"
	"math"

	"github.com/dodona-project/dodona/host/release/callstats"
	"github.com/dodona-project/dodona/host/residency/coverage"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// With regions, the variants may run in different regions and serve different callers. Absolute limits
// still apply to all calls, but a comparison with stable uses only Traffic.Alike.

// maxUnmatchedCalls is how many calls the canary may have in a step before a complete lack of comparable
// ones is no longer chance.
const maxUnmatchedCalls = 100

// alike returns the input for a comparison with stable.
func (in *Input) alike() *Input {
	if in.Traffic.Alike == nil {
		return in
	}
	alike := *in
	alike.Traffic, alike.whole = *in.Traffic.Alike, in
	return &alike
}

// allCalls undoes alike.
func (in *Input) allCalls() *Input { return cmp.Or(in.whole, in) }

// tooDistant reports whether hardly any of the canary's calls can be compared by their latency.
func (in *Input) tooDistant() bool {
	measured := func(in *Input) uint64 { return callstats.CountAbove(in.Traffic.Step.Canary.GetCounts(), 0) }
	alike := in.alike()
	hasBaseline := callstats.CountAbove(alike.baseline().GetCounts(), 0) >= minBaseline
	return 10*measured(alike) < measured(in) && (measured(alike) == 0 || !hasBaseline)
}

// placedApart reports whether no caller reaches both variants in the same region.
func (in *Input) placedApart() bool {
	alike := in.Traffic.Alike
	if alike == nil || in.Fleet.OutsideBoundaries {
		return false
	}
	unmatched := alike.Step.Canary.GetRequests()+alike.Step.Stable.GetRequests() == 0 && in.Counts.Total >= maxUnmatchedCalls
	return !in.Fleet.SharesRegion || unmatched
}

// wasPlacedAlike reports whether the earlier steps compared nearly all of stable's calls. Otherwise they
// are no baseline for a canary that has since reached further regions.
func (in *Input) wasPlacedAlike() bool {
	return 10*in.alike().Traffic.EarlierStable.GetRequests() >= 9*in.Traffic.EarlierStable.GetRequests()
}

// placementNote is a suffix that names the boundaries with only one variant.
func (in *Input) placementNote() (note string) {
	if boundaries := in.Fleet.OnlyCanary; len(boundaries) > 0 {
		note += fmt.Sprintf("; %s has no endpoint in %s", in.Plan.Stable, coverage.Name(boundaries))
	}
	if boundaries := in.Fleet.WithoutCanary; len(boundaries) > 0 {
		note += fmt.Sprintf("; %s has no endpoint in %s", in.Plan.Canary, coverage.Name(boundaries))
	}
	return note
}

// comparing applies a rule that measures the canary against stable to the calls that are alike. If
// there are none, a difference may belong to the regions, so it only holds the rollout.
func comparing(rule func(*Input) (Check, bool)) func(*Input) (Check, bool) {
	return func(in *Input) (Check, bool) {
		if !in.placedApart() {
			return rule(in.alike())
		}
		c, applies := rule(in)
		if c.Verdict == Breach && !in.Fleet.StableDown {
			c = c.with(Missing, "%s; the regions may be the cause%s", c.Detail, in.placementNote())
		}
		c.NeedsBaseline = false
		return c, applies
	}
}

// uncompared sums the last minute of the canary's calls that have no counterpart on stable.
func (t Traffic) uncompared() *statev1.Histogram {
	return callstats.SumAfter(t.Uncompared, t.Second-60)
}

// uncomparedCalls evaluates the canary where stable does not run. As after a promotion, there is no
// control group, so it holds for far more symptoms than usual, and rolls back only a canary that is broken.
func (in *Input) uncomparedCalls() (Check, bool) {
	hostCompares := in.Plan.comparisonDecides() && !in.Comparison.Replaced
	if in.Traffic.Alike == nil || !hostCompares && !in.Plan.relativeLimits() {
		return Check{}, false
	}
	c := in.uncomparedFailures()
	if c.Verdict == Pass && hostCompares {
		c = in.uncomparedSymptom()
	}
	if c.Verdict == Pass || c.Verdict == Missing && !hostCompares { // againstStable holds for its own limits
		return Check{}, false
	}
	if in.Fleet.StableDown || !in.Traffic.StableRecent.Serving(latestCalls) {
		c.Verdict = Missing
	}
	c.Name, c.Provider, c.Bound = uncomparedName, Provider, "no more symptoms than usual"
	c.Detail += fmt.Sprintf(" on %s where %s cannot be compared%s", in.Plan.Canary, in.Plan.Stable, in.placementNote())
	if c.Verdict == Missing && hostCompares {
		c.Detail += fmt.Sprintf("; %s --difference %s", in.Plan.acceptAdvice(), c.Difference)
	}
	c.Difference = "" // only the gate's plugin names the differences of a rollout
	return c, true
}

func (in *Input) uncomparedFailures() (c Check) {
	t := in.Traffic
	failed, _ := FailuresAfter(t.Uncompared, t.Second-60, in.Usual).latest(math.MaxUint64)
	limit := max(minFailureLimit, in.Plan.ErrorLimit(), farAbove(callstats.Failures(t.Alike.Last60.Stable).Value()))
	c.Difference = classify.Failure.String()
	switch {
	case classify.Covers(in.Comparison.Accepted, c.Difference) && !in.Plan.relativeLimits():
	case failed.Surprise(max(limit, mostRate)) > breachSurprise:
		return c.with(Breach, "%s recent requests failed", failed)
	case failed.Surprise(limit) > holdSurprise && failed.Bad >= minBad:
		return c.with(Missing, "%s recent requests failed", failed)
	}
	return Check{Verdict: Pass}
}

func (in *Input) uncomparedSymptom() (c Check) {
	t := in.Traffic
	observed := in.sinceFirstStep(t.Uncompared.GetObservations())
	p, rate, found := newSymptom(&statev1.Window{Observations: observed, WorkingRoutes: t.WorkingRoutes}, in.Usual, in.Comparison.Accepted)
	if !found || p.symptom == classify.Slow { // a region may be slower than the service as a whole
		return Check{Verdict: Pass}
	}
	c.Verdict, c.Difference = Missing, p.symptom.String()
	nearlyAll := len(observed) >= endedCalls && p.rate(observed.last(endedCalls)).Value() >= BrokenRate
	if nearlyAll && !mostly(p.rate(t.StableCalls.last(endedCalls))) {
		c.Verdict = Breach
	}
	return c.with(c.Verdict, "%s in %s recent requests", nounOf(c.Difference), rate)
}
