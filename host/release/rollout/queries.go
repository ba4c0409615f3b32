package rollout

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/host/internal/text"
	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/internal/evidence/releasetests"
	"github.com/dodona-project/dodona/internal/spec/rehearse"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// minWindow is how long a step runs before it is first measured, so that a query
// over the step's own time range never gets an empty one.
const minWindow = time.Second

// delayLeft is the remainder of a query's initial delay at the given time.
func (s State) delayLeft(q Query, at time.Time) time.Duration {
	if q.initialDelay == 0 || q.firstStep >= len(s.stepsStarted) {
		return 0
	}
	return max(0, units.FromMS(s.stepsStarted[q.firstStep]).Add(q.initialDelay).Sub(at))
}

// applies reports whether the rollout has any use for a new result of q.
func (s State) applies(q Query) bool {
	if !s.Phase.Live() || s.deferred != 0 {
		return false
	}
	if s.inStep() {
		return s.Step >= q.firstStep && !q.gatesTraffic()
	}
	return q.when == beforeTraffic
}

// due reports whether a query should be measured now.
func (s State) due(q Query, now time.Time) bool {
	if q.when == beforeTraffic {
		return s.applies(q) && (s.inStep() || s.readyForTests)
	}
	if age := now.Sub(s.StepStarted); age >= 0 && age < minWindow { // negative if the clock was set back
		return false
	}
	return s.applies(q) && s.delayLeft(q, now) == 0
}

// noteTimeUp records the first tick at which the step's duration has been served.
func (s *State) noteTimeUp(now time.Time) {
	switch {
	case s.timeLeft() > 0:
		s.timeUp = time.Time{}
	case s.timeUp.IsZero(), s.timeUp.Before(s.StepStarted), s.timeUp.After(now):
		s.timeUp = now
	}
}

// measuredToEnd reports whether every continuous, deciding query has a result that was
// requested after the step's time was up. An earlier result does not cover the whole step.
func (s State) measuredToEnd(results []Result) bool {
	for i, q := range s.Plan.Queries {
		if s.Step >= q.firstStep && !q.once() && !q.advisory && (s.timeUp.IsZero() || i >= len(results) || results[i].Began.Before(s.timeUp)) {
			return false
		}
	}
	return true
}

// firstResultsPending reports whether the step has just ended and lacks only queries whose
// final measurement is also their first. That is no reason to hold the rollout yet.
func (s State) firstResultsPending(missing []Check, now time.Time) bool {
	holds := func(c Check) bool { return !c.effects.Pending || c.delayed }
	if len(missing) == 0 || s.timeUp.IsZero() || slices.ContainsFunc(missing, holds) {
		return false
	}
	return slices.ContainsFunc(s.Plan.Queries, func(q Query) bool { return now.Sub(s.timeUp) <= q.fresh()-q.interval })
}

// countBreach counts one breach per measurement, although several ticks and hosts see it.
func countBreach(failed *statev1.QueryFailures, c Check) *statev1.QueryFailures {
	if c.Verdict != Breach || c.Began.Sub(units.FromMS(failed.GetLastMs())) < minRetry {
		return failed
	}
	return &statev1.QueryFailures{Count: failed.GetCount() + 1, LastMs: units.ToMS(c.Began)}
}

// queryChecks evaluates the newest result of each query, and returns the updated
// counts of breaching measurements.
func (s State) queryChecks(e Evidence, now time.Time) (checks []Check, counted []*statev1.QueryFailures) {
	in := s.input(e, now)
	for i, q := range s.Plan.Queries {
		var r Result
		if i < len(e.Results) {
			r = e.Results[i]
		}
		failed := &statev1.QueryFailures{}
		if i < len(s.queryFailures) {
			failed = s.queryFailures[i]
		}
		c := q.judge(r, s.ID, s.Step, now)
		gate, isGate := in.GateCheck(i, c.rule())
		c.effects.Difference = cmp.Or(gate.Difference, cmp.Or(c.namedDifferences()...))
		switch left := s.delayLeft(q, now); {
		case q.gatesTraffic() && s.inStep() && c.Verdict != Pass:
			c = c.with(Pass, "skipped by an operator")
			c.effects.NoData = false
		case s.Step < q.firstStep:
			c = c.with(Pass, "skipped until step %d", q.firstStep+1)
		case left > 0:
			c = c.with(Missing, "initial delay: %s left", left.Round(time.Second))
			c.delayed = true
		case isGate:
			c = c.from(gate)
		case s.tooEarly(q, c, now):
			c = c.with(Missing, "the step's data may take %s to appear: %s", q.delay, c.Detail)
			c.effects.Waiting, c.effects.NoData = true, false
		case q.advisory:
			// The count keeps a transient breach visible in the step's audit entry.
			if failed = countBreach(failed, c); failed.GetCount() > 0 && !q.once() {
				c.Detail += fmt.Sprintf("; breaches in this step: %d", failed.GetCount())
			}
		case c.Verdict == Breach && q.failureLimit > 0:
			failed = countBreach(failed, c)
			verdict := Missing
			if failed.GetCount() > q.failureLimit {
				verdict = Breach
			}
			c = c.with(verdict, "failure %d, %d tolerated: %s", failed.GetCount(), q.failureLimit, c.Detail)
		}
		// The tests run on an endpoint. Their plugin only reads the results.
		if c.Verdict == Missing && !r.runningSince.IsZero() && q.Provider != releasetests.Provider {
			earlier := "; the last attempt: " + c.Detail
			c.cause = donav1.AnalysisResult_CAUSE_RETRYING
			if c.effects.Pending {
				earlier, c.cause = "", donav1.AnalysisResult_CAUSE_RUNNING
			}
			c.runningSince, c.Detail = r.runningSince, fmt.Sprintf("running on host %s, for at most %s%s", r.runningOn, q.Timeout, earlier)
		}
		checks, counted = append(checks, c.withTestProgress(e.tests)), append(counted, failed)
	}
	return checks, counted
}

// advisoryResults summarizes the advisory checks for an audit entry.
func advisoryResults(checks []Check) string {
	var parts []string
	for _, c := range checks {
		if c.advisory {
			parts = append(parts, fmt.Sprintf("%s: %s (%s)", c.Name, c.Verdict, c.Detail))
		}
	}
	return strings.Join(parts, "; ")
}

// quoteOwnChecks lists the results of the user's checks that decide in place of the comparison.
func quoteOwnChecks(checks []Check) (quotes string) {
	for _, c := range checks {
		builtIn := c.Provider == verdict.Provider || c.Name == rehearse.CheckName
		if !c.advisory && !builtIn {
			quotes += fmt.Sprintf("; %s reported: %s", c.Name, c.Detail)
		}
	}
	return text.Clip(quotes, maxReason)
}
