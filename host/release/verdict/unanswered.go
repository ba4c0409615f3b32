package verdict

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/release/callstats"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A caller that gives up sooner than minPatience is never evidence of a hang. Nor is one that gives up
// within three times the median latency, because callers also cancel calls to a healthy service. An open
// call is overdue only once it has taken 25% longer than the slowest completed ones (p99.9), so that a
// service's usual slow calls do not hold a step.
const minPatience = 50 * time.Millisecond

// coldPatience replaces a shorter patience for the calls of a cold start, in which a slow canary makes its
// callers hedge. Calls that are abandoned sooner then only hold the step, until the canary is warm.
// It is below 1 s, which is a common deadline.
const coldPatience = 800 * time.Millisecond

// maxIsolatedRate is the highest rate at which a step's abandoned calls can be isolated ones. One or
// two of them then stop counting after a minute, so that they cannot hold a step whose error limit is zero.
const maxIsolatedRate = 0.01

// waits are the times after which a call without a response becomes suspect.
type waits struct {
	patience time.Duration // a call that was abandoned later counts
	overdue  time.Duration // an open call has taken longer than the slowest completed ones
	hung     time.Duration // an open call counts as failed
}

func (in *Input) waits() waits {
	in = in.allCalls() // the open calls include the distant ones
	baseline := in.baseline()
	typical := cmp.Or(callstats.Latency(baseline, 50), callstats.Latency(in.Traffic.Step.Canary, 50))
	// The canary's failures are assumed to be its slowest calls, and set no precedent.
	own := callstats.Sum(in.Traffic.Step.Canary, in.Traffic.Late.Canary)
	slowest := max(callstats.Latency(baseline, 99.9), callstats.Latency(own, 99.9*(1-callstats.Failures(own).Value())))
	overdue := slowest * 5 / 4
	return waits{patience: max(minPatience, 3*typical), overdue: overdue, hung: max(overdue, in.Plan.hangAfter())}
}

// excusingColdStart returns the waits for a period that includes the canary's cold start.
func (in *Input) excusingColdStart(w waits, includesColdStart bool) waits {
	if includesColdStart && in.Plan.comparisonDecides() && in.Plan.noErrorLimit {
		w.patience = max(w.patience, coldPatience)
	}
	return w
}

func (w waits) abandoned(h *statev1.Histogram) callstats.Rate {
	return callstats.Rate{Bad: callstats.CountAbove(h.GetAbandoned(), w.patience), Total: callstats.Timed(h) + callstats.Total(h.GetAbandoned())}
}

func allBad(n uint64) callstats.Rate { return callstats.Rate{Bad: n, Total: n} }

// waitingBetween counts the calls that have waited for at least from and less than to.
func waitingBetween(o OpenCalls, from, to time.Duration) callstats.Rate {
	return allBad(o.Waiting(from) - o.Waiting(max(from, to)))
}

// unansweredInStep counts the step's abandoned calls, and its open ones that have waited for from.
func (in *Input) unansweredInStep(w waits, from time.Duration) callstats.Rates {
	t, age := in.Traffic, in.Now.Sub(in.StepStarted)
	r := t.Step.rates(w.abandoned)
	return callstats.Rates{
		Canary: r.Canary.Plus(waitingBetween(t.CanaryOpen, from, age)),
		Stable: r.Stable.Plus(waitingBetween(t.StableOpen, from, age)),
	}
}

// isolated reports whether the canary's unanswered calls in a step are too few to prove anything,
// and have not recurred for a minute. With an error limit of zero, they would otherwise hold the
// step however many calls succeed.
func (in *Input) isolated(w waits, step callstats.Rate) bool {
	few := step.Bad < minBad && step.Value() <= maxIsolatedRate
	ongoing := w.abandoned(in.Traffic.Last60.Canary).Bad > 0 || in.Traffic.CanaryOpen.Waiting(w.overdue) > 0
	return few && !ongoing
}

// mayHaveStalled reports whether one stall of the canary explains the calls that callers have given up on.
// That only holds a step with the compare gate, as it does for the rates of the symptoms.
func (in *Input) mayHaveStalled(w waits, limit float64) bool {
	t := in.Traffic
	if in.Plan.Gate != Compare || !in.Plan.noErrorLimit || t.CanaryOpen.Waiting(w.hung) > 0 {
		return false
	}
	var abandoned timeline
	for _, b := range slices.Backward(t.CanarySeconds) {
		abandoned = append(abandoned, timedCalls{b.GetSecond(), w.abandoned(b.GetCalls())})
	}
	burst, later := abandoned.worstBurst(comparison.BurstSeconds)
	all := abandoned.sum()
	if burst.sum().Bad < minBad {
		return all.Bad == 0 && all.Total > 0
	}
	rest := callstats.Rate{Bad: all.Bad - burst.sum().Bad, Total: all.Total - burst.sum().Total}
	continues := rest.Bad >= minBad && rest.Value() > limit
	recent := t.Second-burst[0].second < int64(comparison.BurstWait.Seconds())
	before := abandoned[len(later)+len(burst):]
	mayRecover := recent || later.servedSteadily(burst)
	return !continues && before.servedSteadily(burst) && mayRecover
}

func (t timeline) servedSteadily(burst timeline) bool {
	var responses, seconds uint64
	for _, calls := range t {
		responses += calls.Total - calls.Bad
		seconds += min(1, calls.Total-calls.Bad)
	}
	return comparison.ServedSteadily(responses, seconds, burst.sum().Bad)
}

// unansweredCalls accounts for calls without an outcome: those abandoned after an unusually long
// wait, and those still waiting. Callers cancel and long-poll on healthy services too, so the
// canary is always measured against stable.
func (in *Input) unansweredCalls() (Check, bool) {
	t, limit, w := in.Traffic, in.Plan.ErrorLimit(), in.waits()
	c := Check{Name: unansweredName, Provider: Provider, Bound: fmt.Sprintf("at most %.4g%% more than stable", 100*limit)}
	hung, stableOverdue := t.CanaryOpen.Waiting(w.hung), t.StableOpen.Waiting(w.overdue)
	// A few hung calls are proof enough while stable has no overdue call.
	if hung >= minBad && stableOverdue == 0 && w.abandoned(t.Last10.Canary).Plus(allBad(hung)).Value() > limit {
		c = c.with(Breach, "%d requests have had no response for %s", hung, w.hung)
		// A shared outage shows only once stable has had traffic for a while.
		stableUntested := in.starvesStable() || in.ControlSplit && in.Now.Sub(in.StepStarted) < w.hung
		if stableUntested && in.Plan.excusesSharedFaults() && !in.Fleet.StableDown {
			c.Verdict = Missing
			c.NeedsBaseline = in.starvesStable()
		}
		return c, true
	}
	cold := !in.Comparison.Warm
	short, long := in.excusingColdStart(w, cold), in.excusingColdStart(w, cold || in.Step == 0)
	if !in.starvesStable() && !in.mayHaveStalled(w, limit) {
		periods := []callstats.Rates{in.unansweredInStep(long, w.hung), t.Late.rates(long.abandoned), t.Last10.rates(short.abandoned), t.Last60.rates(long.abandoned)}
		if in.Pause.GetCount() > 0 { // in a pause, only the canary's longest calls end
			periods = periods[:1]
		}
		for _, r := range periods {
			if provenWorse(r, limit) && r.Canary.Value() > 2*r.Stable.Value() {
				return c.with(Breach, "requests that hung or were abandoned by the caller: %s", r), true
			}
		}
	}

	stable := w.abandoned(in.baseline()).Plus(allBad(stableOverdue))
	hasWarmedUp := !cold && in.Step == 0
	holding := in.excusingColdStart(w, hasWarmedUp)
	step := in.unansweredInStep(holding, w.overdue).Canary.Plus(holding.abandoned(t.Late.Canary))
	if in.isolated(w, step) {
		step.Bad = 0
	}
	recent := w.abandoned(t.Last3.Canary)
	if stableOverdue == 0 {
		recent = recent.Plus(waitingBetween(t.CanaryOpen, w.overdue, w.hung))
	}
	periods := []callstats.Rate{step, recent}
	if holding != w { // the step's count omits the calls that ended soon, and three seconds may have too few
		periods = append(periods, w.abandoned(t.Last10.Canary))
	}
	for _, canary := range periods {
		if canary.Value() > max(stable.Value()+limit, 2*stable.Value()) {
			isClear := step.Surprise(stable.Value()+limit) > clearSurprise
			noControl := in.starvesStable() && !in.Fleet.StableDown
			c.NeedsBaseline = noControl && canary.Bad >= minBad && in.justifiesRepetition(isClear)
			c.Waiting = in.Plan.comparisonDecides() && stable.Bad > 0 && !isClear // long polls often cause that for a moment
			return c.with(Missing, "requests that are overdue or were abandoned by the caller: %s", callstats.Rates{Canary: canary, Stable: stable}), true
		}
	}
	return Check{}, false
}
