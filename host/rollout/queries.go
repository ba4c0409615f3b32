package rollout

import (
	"time"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// delayLeft is the remainder of a query's initial delay at the given time.
func (s State) delayLeft(q Query, at time.Time) time.Duration {
	if q.initialDelay == 0 || q.firstStep >= len(s.stepsStarted) {
		return 0
	}
	return max(0, fromMS(s.stepsStarted[q.firstStep]).Add(q.initialDelay).Sub(at))
}

// due reports whether a query should be measured now.
func (s State) due(q Query, now time.Time) bool {
	return s.deferred == 0 && s.Step >= q.firstStep && s.delayLeft(q, now) == 0
}

// queryChecks evaluates the newest result of each query, and returns the updated
// counts of breaching measurements.
func (s State) queryChecks(e Evidence, now time.Time) (checks []Check, counted []*statev1.QueryFailures) {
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
		switch left := s.delayLeft(q, now); {
		case s.Step < q.firstStep:
			c = c.with(Pass, "skipped until step %d", q.firstStep+1)
		case left > 0:
			c = c.with(Missing, "initial delay: %s left", left.Round(time.Second))
			c.delayed = true
		case q.Provider == sequentialProvider:
			c = s.adjustSequential(c, e)
		case c.Verdict == Breach && q.failureLimit > 0:
			// Several ticks and hosts see the same breach: count one per interval.
			if r.Began.Sub(fromMS(failed.GetLastMs())) >= minRetry {
				failed = &statev1.QueryFailures{Count: failed.GetCount() + 1, LastMs: toMS(r.Began)}
			}
			verdict := Missing
			if failed.GetCount() > q.failureLimit {
				verdict = Breach
			}
			c = c.with(verdict, "failure %d, %d tolerated: %s", failed.GetCount(), q.failureLimit, c.Detail)
		}
		checks, counted = append(checks, c), append(counted, failed)
	}
	return checks, counted
}
