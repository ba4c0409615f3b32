package verdict

import (
	"slices"

	"github.com/dodona-project/dodona/host/release/callstats"
)

// The limits on errors and on latency are both limits on a rate, and share these tests. In each,
// what completes the phrase "requests that ...".

// maxWithoutBaseline is how many canary calls may pass without a baseline before the absolute
// limit applies.
const maxWithoutBaseline = 200

// checkRecent catches a canary that turned bad after many good calls.
func (in *Input) checkRecent(c Check, of measure, limit float64, what string) Check {
	t := in.Traffic
	for _, w := range []struct {
		seconds  int
		sample   Sample
		surprise float64
		verdict  Verdict
	}{
		{10, t.Last10, breachSurprise, Breach},
		{60, t.Last60, breachSurprise, Breach},
		{3, t.Last3, holdSurprise, Missing},
		{10, t.Last10, holdSurprise, Missing},
	} {
		if r := of(w.sample.Canary); r.Surprise(limit) > w.surprise {
			return c.with(w.verdict, "%s requests in the last %d s %s (limit %.4g%%)", r, w.seconds, what, 100*limit)
		}
	}
	return c
}

// againstStable re-evaluates a check that exceeded its absolute limit. The canary is at fault
// only if it exceeds stable's rate by more than that limit.
func (in *Input) againstStable(c Check, of measure, limit float64, what string) Check {
	t := in.alike().Traffic
	step := t.Step.rates(of)
	switch {
	case in.Fleet.StableDown && in.Fleet.CanaryEndpoints == 0:
		return c.with(Missing, "neither variant has an eligible endpoint")
	case in.Fleet.StableDown:
		return c
	case in.placedApart():
		return c.with(Missing, "%s; the variants serve different regions%s", c.Detail, in.placementNote())
	case in.starvesStable():
		c.NeedsBaseline = in.justifiesRepetition(c.Verdict == Breach)
		return c.with(Missing, "%s; stable has no traffic to compare with", c.Detail)
	case step.Stable.Total < minBaseline && step.Canary.Total >= maxWithoutBaseline:
		return c
	}
	periods := []callstats.Rates{step, t.Late.rates(of), t.Last10.rates(of), t.Last60.rates(of)}
	for _, r := range periods {
		if provenWorse(r, limit) {
			return c.with(Breach, "worse than stable: requests that %s: %s", what, r)
		}
	}
	if r := of(in.Traffic.uncompared()); r.Surprise(min(1, step.Stable.Value()+limit)) > holdSurprise {
		return c.with(Missing, "%s requests %s where stable cannot be compared%s", r, what, in.placementNote())
	}
	last3 := t.Last3.rates(of)
	_, highestExcess := step.Excess(passZ)
	// When most calls are bad on both sides, equality proves nothing about the canary.
	outage := mostly(step.Canary) || mostly(last3.Canary)
	suspect := slices.ContainsFunc(append(periods, last3), func(r callstats.Rates) bool { return r.Worse(limit, holdZ) })
	tooFew := highestExcess > limit || in.Plan.Limit.Needs(in.Counts.Total) > 0
	if outage || suspect || tooFew {
		return c.with(Missing, "undecided against stable: requests that %s: %s", what, step)
	}
	return c.with(Pass, "no worse than stable: requests that %s: %s", what, step)
}

// provenWorse reports whether the canary is worse by a margin beyond reasonable doubt. The normal
// approximation alone would accept a single bad call as proof.
func provenWorse(r callstats.Rates, margin float64) bool {
	_, stable := r.Stable.Interval(holdZ)
	return r.Worse(margin, breachZ) && r.Canary.Bad >= minBad && r.Canary.Surprise(stable+margin) > breachSurprise/2
}
