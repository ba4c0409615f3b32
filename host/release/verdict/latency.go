package verdict

import (
	"fmt"
	"time"

	"github.com/dodona-project/dodona/host/release/callstats"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// latencyLimit applies max_latency.
func (in *Input) latencyLimit() (Check, bool) {
	ms := in.Plan.Spec.GetMaxLatencyMs()
	if ms == 0 {
		return Check{}, false
	}
	return in.checkLatency(latencyName, time.Duration(ms)*time.Millisecond, in.Plan.relativeLimits()), true
}

// latencyRatio applies max_latency_ratio.
func (in *Input) latencyRatio() (Check, bool) {
	ratio := in.Plan.Spec.GetMaxLatencyRatio()
	if !(ratio > 0) {
		return Check{}, false
	}
	c := Check{Name: latencyRatioName, Provider: Provider, Bound: fmt.Sprintf("at most %g times stable", ratio)}
	if in.placedApart() || in.tooDistant() {
		return c.with(Pass, "not compared, because the variants serve different regions%s", in.placementNote()), true
	}
	in = in.alike()
	baseline := in.baseline()
	if n := callstats.Timed(baseline); n < minBaseline {
		c.NeedsBaseline = in.starvesStable() && !in.Fleet.StableDown
		return in.waiveAtZero(c.with(Missing, "stable: %d of %d required requests", n, minBaseline)), true
	}
	limit := time.Duration(ratio * float64(callstats.Latency(baseline, in.Plan.percentile())))
	return in.checkLatency(latencyRatioName, max(limit, time.Millisecond).Round(time.Microsecond), true), true
}

// baseline returns stable's calls of this step, or of all steps if those are few.
func (in *Input) baseline() *statev1.Histogram {
	t := in.Traffic
	if callstats.Timed(t.Step.Stable) >= minBaseline && !in.starvesStable() {
		return t.Step.Stable
	}
	return callstats.Sum(t.Step.Stable, t.Late.Stable, t.EarlierStable)
}

// checkLatency tests "the percentile is at most limit" as a rate: the share of calls slower than
// limit must not exceed what the percentile leaves out.
func (in *Input) checkLatency(name string, limit time.Duration, relative bool) Check {
	t, percentile := in.Traffic, in.Plan.percentile()
	allowed := (100 - percentile) / 100
	slow := func(h *statev1.Histogram) callstats.Rate {
		abandoned := callstats.CountAbove(h.GetAbandoned(), limit)
		measured := callstats.CountAbove(h.GetCounts(), 0)
		return callstats.Rate{Bad: callstats.CountAbove(h.GetCounts(), limit) + abandoned, Total: measured + abandoned}
	}
	r := slow(t.Step.Canary)
	if withLate := r.Plus(slow(t.Late.Canary)); withLate.Value() > r.Value() {
		r = withLate
	}
	measured := callstats.Latency(callstats.Sum(t.Step.Canary, t.Late.Canary), percentile)
	what := "took longer than " + limit.String()
	c := Check{
		Name: name, Provider: Provider, Verdict: Pass, Bound: fmt.Sprintf("p%g at most %s", percentile, limit),
		Value: measured.Seconds() * 1000, HasValue: r.Total > 0,
		Detail: fmt.Sprintf("p%g is %s: %s requests %s", percentile, measured, r, what),
	}
	switch {
	case r.Surprise(allowed) > breachSurprise:
		c.Verdict = Breach
	case r.Value() > allowed:
		c.Verdict = Missing
	case r.Total == 0 && t.CanaryOpen.Streams() == 0:
		return in.waiveAtZero(c.with(Missing, "no latency has been reported yet"))
	default:
		c = in.checkRecent(c, slow, allowed, what)
	}
	if c.Verdict != Pass && relative {
		c = in.againstStable(c, slow, allowed, what)
	}
	// Below the minimum, a breach requires that fast calls could no longer make up for it.
	atMinimum := callstats.Rate{Bad: r.Bad, Total: in.Plan.Limit.minimum()}
	if c.Verdict == Breach && r.Total < atMinimum.Total && atMinimum.Value() <= allowed {
		c.Verdict = Missing
	}
	return c
}
