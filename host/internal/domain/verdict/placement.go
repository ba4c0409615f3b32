package verdict

import (
	"fmt"

	"github.com/dodona-project/dodona/host/internal/domain/coverage"
	"github.com/dodona-project/dodona/host/internal/domain/tally"
	"github.com/dodona-project/dodona/internal/classify"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// With boundaries, the variants may run in different regions and serve different callers. Absolute limits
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
	alike.Traffic = *in.Traffic.Alike
	return &alike
}

// placedApart reports whether no caller reaches both variants in the same region.
func (in *Input) placedApart() bool {
	alike := in.Traffic.Alike
	if alike == nil {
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
func (t Traffic) uncompared() *statev1.Histogram { return tally.SumAfter(t.Uncompared, t.Second-60) }

// uncomparedCalls evaluates the canary where stable does not run. As after a promotion, there is no
// control group, so it holds for far more symptoms than usual. It rolls back only if most calls fail.
func (in *Input) uncomparedCalls() (Check, bool) {
	t, p := in.Traffic, in.Plan
	hostCompares := p.comparisonDecides() && !in.Comparison.Replaced
	if t.Alike == nil || !hostCompares && !p.relativeLimits() {
		return Check{}, false
	}
	c := Check{Name: uncomparedName, Provider: Provider, Bound: "no more symptoms than usual"}
	where := fmt.Sprintf("on %s where %s cannot be compared%s", p.Canary, p.Stable, in.placementNote())
	advice := func(symptom string) string { return p.acceptAdvice() + " --difference " + symptom }
	recent := FailuresAfter(t.Uncompared, t.Second-60, in.Usual)
	failed, _ := recent.latest(^uint64(0))
	limit := max(minFailureLimit, p.ErrorLimit(), farAbove(tally.Failures(t.Alike.Last60.Stable).Value()))
	stableWorks := !in.Fleet.StableDown && t.StableRecent.Serving(latestCalls)
	switch {
	case classify.Covers(in.Comparison.Accepted, classify.Failure.String()) && !p.relativeLimits():
	case stableWorks && failed.Surprise(max(limit, mostRate)) > breachSurprise:
		return c.with(Breach, "%s recent requests failed %s", failed, where), true
	case hostCompares && failed.Surprise(limit) > holdSurprise && failed.Bad >= minBad:
		return c.with(Missing, "%s recent requests failed %s; %s", failed, where, advice(classify.Failure.String())), true
	}
	if !hostCompares {
		return Check{}, false
	}
	w := &statev1.Window{Observations: in.sinceFirstStep(t.Uncompared.GetObservations()), WorkingRoutes: t.WorkingRoutes}
	symptom, rate, usual := newSymptom(w, in.Usual, in.Comparison.Accepted)
	if symptom == classify.None || symptom == classify.Slow { // a region may be slower than the service as a whole
		return Check{}, false
	}
	const format = "%s in %s recent requests, against %.0f%% before the rollout, %s; %s"
	return c.with(Missing, format, nounOf(symptom.String()), rate, 100*usual, where, advice(symptom.String())), true
}
