// Package afterpromotion has the rules for the checks that keep running after a promotion: when
// they are measured, what their results mean, and how that is reported. It is pure. The rollout
// controller measures the checks, and package variants acts on the decisions.
package afterpromotion

import (
	"cmp"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/internal/spec/querylint"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	// MaxDuration is the highest value of the setting.
	MaxDuration = 7 * 24 * time.Hour
	// maxOvertime is how long past its duration a check waits for a pass.
	maxOvertime = 24 * time.Hour
	// restoredTime is how long the restored variant is measured, unless it passes.
	restoredTime = time.Hour

	// Without an interval of its own, a check is measured once a minute, but at least minMeasurements times.
	defaultInterval = time.Minute
	minMeasurements = 10
	// resultSlack is added to two intervals without a result before they raise an alarm, and so is twice
	// the check's own timeout. One slow or lost measurement therefore raises none.
	resultSlack = 10 * time.Second
)

// Migrated is why a breach only warns after a migration.
const Migrated = "a migration was accepted"

// Selected reports whether a rollout or template has a check that continues after the promotion.
func Selected(spec *donav1.StartRolloutRequest) bool {
	return slices.ContainsFunc(spec.GetAnalysis(), func(q *donav1.AnalysisQuery) bool { return q.GetAfterPromotionSeconds() > 0 })
}

// Interval is the time between a check's measurements after the promotion.
func Interval(q *donav1.AnalysisQuery) time.Duration {
	usual := min(defaultInterval, units.Seconds(q.GetAfterPromotionSeconds())/minMeasurements)
	return cmp.Or(units.Seconds(q.GetIntervalSeconds()), max(time.Second, usual))
}

// A Watch has the checks of one promotion. Its record is nil if none is running.
type Watch struct{ *statev1.PromotionWatch }

// Start begins the checks of a rollout that has just been promoted. forced means that an operator
// skipped its remaining steps.
func Start(r *statev1.Rollout, forced bool, now time.Time) Watch {
	if !Selected(r.GetSpec()) {
		return Watch{}
	}
	w := Watch{&statev1.PromotionWatch{RolloutId: r.Id, Spec: r.Spec, ServingSinceMs: units.ToMS(now)}}
	if forced {
		w.OnlyWarns = "an operator promoted " + r.Spec.CanaryVariant + " with --all"
	} else if !r.ControlSplit {
		w.ServingSinceMs = cmp.Or(r.StepStartedMs, w.ServingSinceMs)
	}
	for i, q := range r.Spec.Analysis {
		if q.AfterPromotionSeconds == 0 {
			continue
		}
		from := now
		if int(q.SkipSteps) < len(r.StepsStartedMs) { // an operator may have promoted during the initial delay
			delayEnd := r.StepsStartedMs[q.SkipSteps] + units.Seconds(q.InitialDelaySeconds).Milliseconds()
			from = units.FromMS(max(units.ToMS(now), delayEnd))
		}
		until := from.Add(units.Seconds(q.AfterPromotionSeconds + q.DelaySeconds))
		deadline := until.Add(maxOvertime)
		if q.Advisory {
			deadline = until
		}
		c := newCheck(uint32(i), from, until, deadline)
		if i < len(r.AnalysisState) {
			c.State = r.AnalysisState[i]
		}
		w.Checks = append(w.Checks, c)
	}
	return w
}

// AfterRollback returns the watch that applies the breached check to the restored variant. It begins
// when the check no longer reads any time in which the rejected variant served, and the restored
// one has had as long to warm up as a canary.
func (w Watch) AfterRollback(c *statev1.WatchedCheck, rollbackID string, now time.Time) Watch {
	q := w.Query(c)
	warmup := units.Seconds(q.GetInitialDelaySeconds())
	for step := range int(q.GetSkipSteps()) {
		warmup += verdict.PlanOf(w.Spec).Duration(step)
	}
	from := now.Add(max(w.Period(), querylint.LongestRange(q), warmup) + units.Seconds(q.GetDelaySeconds()))
	return Watch{&statev1.PromotionWatch{
		RolloutId: rollbackID, Spec: w.Spec, ServingSinceMs: units.ToMS(now), RolledBackMs: units.ToMS(now), Rejected: w.Results(),
		Checks: []*statev1.WatchedCheck{newCheck(c.Query, from, from, from.Add(restoredTime))},
	}}
}

func newCheck(query uint32, from, until, deadline time.Time) *statev1.WatchedCheck {
	return &statev1.WatchedCheck{
		Query: query, FromMs: units.ToMS(from), DecidedMs: units.ToMS(from) - 1, UntilMs: units.ToMS(until), DeadlineMs: units.ToMS(deadline),
	}
}

// Running reports whether there is a watch.
func (w Watch) Running() bool { return w.PromotionWatch != nil }

// RolledBack reports whether a check has caused a rollback, so that the restored variant is measured.
func (w Watch) RolledBack() bool { return w.GetRolledBackMs() != 0 }

// Ended reports whether every check has ended.
func (w Watch) Ended() bool {
	return !slices.ContainsFunc(w.GetChecks(), func(c *statev1.WatchedCheck) bool { return !c.Ended })
}

// Variants returns the variant that is measured, and the one that it has replaced.
func (w Watch) Variants() (measured, replaced string) {
	if w.RolledBack() {
		return w.Spec.GetStableVariant(), w.Spec.GetCanaryVariant()
	}
	return w.GetSpec().GetCanaryVariant(), w.GetSpec().GetStableVariant()
}

// RunID keeps the measurements of the restored variant apart from those of the rejected one.
func (w Watch) RunID() string {
	if w.RolledBack() {
		return w.RolloutId + "/rollback"
	}
	return w.GetRolloutId()
}

// Query returns the settings of a check.
func (w Watch) Query(c *statev1.WatchedCheck) *donav1.AnalysisQuery {
	return w.Spec.GetAnalysis()[c.Query]
}

// Due returns the check with a query's index if it is being measured, and otherwise nil.
func (w Watch) Due(query int, now time.Time) *statev1.WatchedCheck {
	for _, c := range w.GetChecks() {
		if int(c.Query) == query && !c.Ended && units.ToMS(now) >= c.FromMs {
			return c
		}
	}
	return nil
}

// Period is how far back a measurement reads. It is as long as the last step, because the bounds
// suit that, and it slides, because a growing period would dilute a late fault.
func (w Watch) Period() time.Duration {
	plan := verdict.PlanOf(w.Spec)
	return plan.DurationWithDelay(len(plan.Steps) - 1)
}

// Until is when the last check is due to end.
func (w Watch) Until() time.Time {
	var until int64
	for _, c := range w.GetChecks() {
		until = max(until, c.UntilMs)
	}
	return units.FromMS(until)
}

// A Result is the newest result of a check. It is MISSING if it is stale.
type Result struct {
	*donav1.AnalysisResult
	Began time.Time // store clock; zero if nothing was measured

	Differences []string // that a breach has named, and that are not accepted
}

// Count applies the newest result of each check, in the order of Checks. It returns a check whose
// breach calls for a rollback, or nil.
func (w Watch) Count(results []Result, now time.Time) (breached *statev1.WatchedCheck) {
	for i, c := range w.Checks {
		if c.Ended || units.ToMS(now) < c.FromMs {
			continue
		}
		q := w.Query(c)
		count(c, q, results[i], now)
		confirmed := c.Breach != "" && c.Result.Verdict == donav1.Verdict_VERDICT_BREACH
		mayRollBack := !q.Advisory && !w.RolledBack() && !c.Ended
		if confirmed && mayRollBack && breached == nil {
			breached = c
		}
	}
	return breached
}

func count(c *statev1.WatchedCheck, q *donav1.AnalysisQuery, r Result, now time.Time) {
	c.Result = r.AnalysisResult
	began := units.ToMS(r.Began)
	decides := r.Verdict == donav1.Verdict_VERDICT_PASS || r.Verdict == donav1.Verdict_VERDICT_BREACH
	patience := (2*Interval(q) + resultSlack).Milliseconds() + 2*int64(q.TimeoutMs)
	if decides && began > c.DecidedMs { // every tick of every host sees the same measurement
		if gap := began - c.DecidedMs; gap > patience {
			c.UnmeasuredMs += gap
		}
		c.DecidedMs = began
		c.Breaches++
		switch {
		case r.Verdict == donav1.Verdict_VERDICT_PASS:
			c.Breaches, c.Breach = 0, ""
			c.Ended = began >= c.UntilMs
		case c.Breaches > q.FailureLimit && c.Breach == "":
			c.Breach, c.HasBreached = cmp.Or(r.Detail, "no detail"), true
		}
	}
	c.LacksData = !decides && units.ToMS(now)-c.DecidedMs > patience
	c.Ended = c.Ended || units.ToMS(now) >= c.DeadlineMs
}
