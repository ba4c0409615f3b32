package rollout

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Names of the built-in checks besides GateName.
const (
	latencyName      = "built-in latency"
	latencyRatioName = "built-in latency ratio"
	unansweredName   = "built-in unanswered calls"
)

const (
	// minBaseline is how many calls to stable a comparison needs.
	minBaseline = 10
	// maxWithoutBaseline is how many canary calls may pass without a baseline
	// before the absolute limit applies.
	maxWithoutBaseline = 200
	// A caller that gives up sooner than minPatience is never evidence of a hang.
	minPatience = 50 * time.Millisecond
	// minHung is how many hung calls are a breach while stable has none.
	minHung = 3
)

// builtinChecks evaluates the clients' reports. The error gate comes last.
func (s State) builtinChecks(e Evidence, now time.Time) []Check {
	if e.Traffic.warmupLeft > 0 {
		return []Check{s.warmupCheck(e.Traffic)}
	}
	var checks []Check
	if ms := s.Plan.spec.GetMaxLatencyMs(); ms > 0 {
		checks = append(checks, s.latencyCheck(e, latencyName, time.Duration(ms)*time.Millisecond, s.Plan.compares()))
	}
	if ratio := s.Plan.spec.GetMaxLatencyRatio(); ratio > 0 {
		checks = append(checks, s.latencyRatioCheck(e, ratio))
	}
	if c := s.unansweredCheck(e, now); c.Verdict != Pass {
		checks = append(checks, c)
	}
	if c, applies := s.loadReportsCheck(e); applies {
		checks = append(checks, c)
	}
	if c, applies := s.routesCheck(e); applies {
		checks = append(checks, c)
	}
	return append(checks, explainLoadReports(s.errorCheck(e, now), e))
}

// errorCheck applies the error limit to the step, to late calls and to the recent
// windows.
func (s State) errorCheck(e Evidence, now time.Time) Check {
	if s.Plan.compareGate() >= 0 {
		return s.explicitLimitsCheck(e)
	}
	g, t, limit := s.Plan.Gate, e.Traffic, s.Plan.errorLimit()
	c := g.Judge(e.Counts)
	if withLate := g.Judge(e.counts()); c.Verdict != Breach && withLate.Verdict == Breach {
		c = withLate
	}
	// Streams satisfy the minimum but stay out of the rate, which they would dilute.
	if streams := t.canaryOpen.streams(); c.Verdict == Missing && streams >= g.Needs(e.Counts) {
		c = c.with(Pass, "%d open streams; %d of %d completed requests failed", streams, e.Counts.Errors, e.Counts.Requests)
	}
	if c.Verdict == Pass && s.interrupted {
		c = c.with(Missing, "no requests reported since the control plane outage")
	}
	if c.Verdict == Missing {
		return s.waiveAtZero(c)
	}
	if c.Verdict == Pass {
		c = checkRecent(c, t, failures, limit, "failed")
		// Until the step outgrows the window, the sequential test has the same calls.
		if c.Verdict == Breach && g.CountsOnly && now.Sub(s.StepStarted) <= 10*time.Second {
			c.Verdict = Missing
		}
	}
	if c.Verdict != Pass && s.Plan.compares() {
		c = s.againstStable(c, e, failures, limit, "failed")
	}
	return c
}

// waiveAtZero passes a check that lacks requests in a step that sends none.
func (s State) waiveAtZero(c Check) Check {
	if s.inStep() && s.share() == 0 && c.Verdict == Missing {
		return c.with(Pass, "no requests are required at 0%%")
	}
	return c
}

// checkRecent catches a canary that turned bad after many good calls.
func checkRecent(c Check, t Traffic, of func(*statev1.Histogram) rate, limit float64, what string) Check {
	for _, w := range []struct {
		seconds  int
		sample   Sample
		surprise float64
		verdict  Verdict
	}{
		{10, t.Last10, breachSurprise, Breach}, {60, t.Last60, breachSurprise, Breach},
		{3, t.Last3, holdSurprise, Missing}, {10, t.Last10, holdSurprise, Missing},
	} {
		if r := of(w.sample.Canary); r.surprise(limit) > w.surprise {
			return c.with(w.verdict, "%s requests in the last %d s %s (limit %.4g%%)", r, w.seconds, what, 100*limit)
		}
	}
	return c
}

// starvesStable reports whether stable gets too little traffic to be a baseline.
func (s State) starvesStable() bool { return s.share() > maxComparableShare }

// againstStable re-evaluates a check that exceeded its absolute limit: the canary
// is at fault only if it exceeds stable's rate by more than that limit.
func (s State) againstStable(c Check, e Evidence, of func(*statev1.Histogram) rate, limit float64, what string) Check {
	t := e.Traffic
	step := t.Step.rates(of)
	switch {
	case e.fleet.stableDown && e.Endpoints == 0:
		return c.with(Missing, "neither variant has an eligible endpoint")
	case e.fleet.stableDown:
		return c
	case s.starvesStable():
		c.needsBaseline = true
		return c.with(Missing, "%s; stable has no traffic to compare with", c.Detail)
	case step.stable.total < minBaseline && step.canary.total >= maxWithoutBaseline:
		return c
	}
	last3 := t.Last3.rates(of)
	periods := []rates{step, t.Late.rates(of), t.Last10.rates(of), t.Last60.rates(of)}
	if i := slices.IndexFunc(periods, func(r rates) bool { return r.breaches(limit) }); i >= 0 {
		return c.with(Breach, "worse than stable: requests that %s: %s", what, periods[i])
	}
	// When most calls are bad on both sides, equality proves nothing about the canary.
	outage := step.canary.value() > 0.5 || last3.canary.value() > 0.5
	suspect := slices.ContainsFunc(append(periods, last3), func(r rates) bool { return r.worse(limit, holdZ) })
	if _, high := step.excess(passZ); high > limit || outage || suspect || s.Plan.Gate.Needs(e.Counts) > 0 {
		return c.with(Missing, "undecided against stable: requests that %s: %s", what, step)
	}
	return c.with(Pass, "no worse than stable: requests that %s: %s", what, step)
}

// adjustSequential applies the rollout's settings to the verdict of the sequential
// provider, which knows only the absolute limit.
func (s State) adjustSequential(c Check, e Evidence) Check {
	limit := s.Plan.errorLimit()
	stableStruggles := failures(e.Traffic.Step.Stable).value() > limit/2
	if s.starvesStable() {
		stableStruggles = failures(e.Traffic.earlierStable).value() > limit/2 && failures(e.Traffic.Step.Canary).value() > limit/2
	}
	if s.Plan.compares() && (c.Verdict == Breach || c.noData && stableStruggles) {
		c = s.againstStable(c, e, failures, limit, "failed")
	}
	c.noData = false // an undecided test is still collecting data
	return s.waiveAtZero(explainLoadReports(c, e))
}

// latencyCheck tests "the percentile is at most limit" as a rate: the share of
// calls slower than limit must not exceed what the percentile leaves out.
func (s State) latencyCheck(e Evidence, name string, limit time.Duration, relative bool) Check {
	t, percentile := e.Traffic, s.Plan.percentile()
	allowed := (100 - percentile) / 100
	slow := func(h *statev1.Histogram) rate {
		abandoned := countAbove(h.GetAbandoned(), limit)
		return rate{countAbove(h.GetCounts(), limit) + abandoned, countAbove(h.GetCounts(), 0) + abandoned} // 0 is "not measured"
	}
	r := slow(t.Step.Canary)
	if withLate := r.plus(slow(t.Late.Canary)); withLate.value() > r.value() {
		r = withLate
	}
	measured := latencyAt(sum(t.Step.Canary, t.Late.Canary), percentile)
	what := "took longer than " + limit.String()
	c := Check{
		Name: name, Provider: gateProvider, Verdict: Pass, Bound: fmt.Sprintf("p%g at most %s", percentile, limit),
		Value: measured.Seconds() * 1000, HasValue: r.total > 0,
		Detail: fmt.Sprintf("p%g is %s: %s requests %s", percentile, measured, r, what),
	}
	switch {
	case r.surprise(allowed) > breachSurprise:
		c.Verdict = Breach
	case r.value() > allowed:
		c.Verdict = Missing
	case r.total == 0 && t.canaryOpen.streams() == 0:
		return s.waiveAtZero(c.with(Missing, "no latency has been reported yet"))
	default:
		c = checkRecent(c, t, slow, allowed, what)
	}
	if c.Verdict != Pass && relative {
		c = s.againstStable(c, e, slow, allowed, what)
	}
	// Below the minimum, a breach requires that fast calls could no longer make up for it.
	if need := s.Plan.Gate.needed(); c.Verdict == Breach && r.total < need && (rate{r.bad, need}).value() <= allowed {
		c.Verdict = Missing
	}
	return c
}

// baseline returns stable's calls of this step, or of all steps if those are few.
func (s State) baseline(t Traffic) *statev1.Histogram {
	if timed(t.Step.Stable) >= minBaseline && !s.starvesStable() {
		return t.Step.Stable
	}
	return sum(t.Step.Stable, t.Late.Stable, t.earlierStable)
}

func (s State) latencyRatioCheck(e Evidence, ratio float64) Check {
	baseline := s.baseline(e.Traffic)
	if timed(baseline) < minBaseline {
		c := Check{Name: latencyRatioName, Provider: gateProvider, Bound: fmt.Sprintf("at most %g times stable", ratio)}
		c.needsBaseline = s.starvesStable() && !e.fleet.stableDown
		return s.waiveAtZero(c.with(Missing, "stable: %d of %d required requests", timed(baseline), minBaseline))
	}
	limit := time.Duration(ratio * float64(latencyAt(baseline, s.Plan.percentile())))
	return s.latencyCheck(e, latencyRatioName, max(limit, time.Millisecond).Round(time.Microsecond), true)
}

// unansweredCheck accounts for calls without an outcome: those abandoned after an
// unusually long wait, and those still waiting. Callers cancel and long-poll on
// healthy services too, so the canary is always measured against stable.
func (s State) unansweredCheck(e Evidence, now time.Time) Check {
	t, limit, baseline := e.Traffic, s.Plan.errorLimit(), s.baseline(e.Traffic)
	c := Check{Name: unansweredName, Provider: gateProvider, Verdict: Pass, Bound: fmt.Sprintf("at most %.4g%% more than stable", 100*limit)}
	typical := cmp.Or(latencyAt(baseline, 50), latencyAt(t.Step.Canary, 50))
	patience := max(minPatience, 3*typical)
	// Until it has taken as long as the slowest calls do, a call is not overdue.
	// The canary's failures are assumed to be its slowest calls and set no precedent.
	own := sum(t.Step.Canary, t.Late.Canary)
	overdue := max(latencyAt(baseline, 99.9), latencyAt(own, 99.9*(1-failures(own).value()))) * 5 / 4
	hung := max(overdue, s.Plan.hangAfter())

	abandoned := func(h *statev1.Histogram) rate {
		return rate{countAbove(h.GetAbandoned(), patience), timed(h) + total(h.GetAbandoned())}
	}
	// waiting counts the calls that have waited for at least from and less than to.
	waiting := func(o openCalls, from, to time.Duration) rate {
		n := o.waiting(from) - o.waiting(max(from, to))
		return rate{n, n}
	}
	inStep := func(from time.Duration) rates {
		r, age := t.Step.rates(abandoned), now.Sub(s.StepStarted)
		return rates{r.canary.plus(waiting(t.canaryOpen, from, age)), r.stable.plus(waiting(t.stableOpen, from, age))}
	}

	if n := t.canaryOpen.waiting(hung); n >= minHung && t.stableOpen.waiting(overdue) == 0 &&
		abandoned(t.Last10.Canary).plus(rate{n, n}).value() > limit {
		c = c.with(Breach, "%d requests have had no response for %s", n, hung)
		// A shared outage shows only once stable has had traffic for a while.
		if s.Plan.excusesSharedFaults() && !e.fleet.stableDown && (s.starvesStable() || s.controlSplit && now.Sub(s.StepStarted) < hung) {
			c.Verdict, c.needsBaseline = Missing, s.starvesStable()
		}
		return c
	}
	if !s.starvesStable() {
		for _, r := range []rates{inStep(hung), t.Late.rates(abandoned), t.Last10.rates(abandoned), t.Last60.rates(abandoned)} {
			if r.breaches(limit) && r.canary.value() > 2*r.stable.value() {
				return c.with(Breach, "requests that hung or were abandoned by the caller: %s", r)
			}
		}
	}

	stable := abandoned(baseline).plus(rate{t.stableOpen.waiting(overdue), t.stableOpen.waiting(overdue)})
	recent := abandoned(t.Last3.Canary)
	if t.stableOpen.waiting(overdue) == 0 {
		recent = recent.plus(waiting(t.canaryOpen, overdue, hung))
	}
	for _, canary := range []rate{inStep(overdue).canary.plus(abandoned(t.Late.Canary)), recent} {
		if canary.value() > max(stable.value()+limit, 2*stable.value()) {
			c.needsBaseline = s.starvesStable() && !e.fleet.stableDown && canary.bad >= minHung
			return c.with(Missing, "requests that are overdue or were abandoned by the caller: %s", rates{canary, stable})
		}
	}
	return c
}
