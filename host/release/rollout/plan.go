package rollout

import (
	"time"

	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/verdict"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Plan is what an operator asked for. It never changes while a rollout lives.
type Plan struct {
	Canary  string
	Stable  string
	Steps   []uint32 // whole percents, rounded down; the last is 100, or the share limit of a rolling update
	Dwell   time.Duration
	Gate    Gate
	Queries []Query

	spec     *donav1.StartRolloutRequest // the other settings; nil = defaults
	resolved verdict.Plan
}

func (p Plan) step(i int) *donav1.RolloutStep { return p.rules().Step(i) }

func (p Plan) duration(step int) time.Duration { return p.rules().Duration(step) }

func (p Plan) durationWithDelay(step int) time.Duration { return p.rules().DurationWithDelay(step) }

func (p Plan) deadline() time.Duration { return p.rules().Deadline() }

// hasMin reports whether a query has a lower bound. Only a bound of zero needs
// has_min_value.
func hasMin(q *donav1.AnalysisQuery) bool { return q.GetHasMinValue() || q.GetMinValue() != 0 }

func planOf(spec *donav1.StartRolloutRequest) Plan {
	r := verdict.PlanOf(spec)
	p := Plan{
		Canary: r.Canary, Stable: r.Stable, Steps: r.Steps, Dwell: r.StepDuration, spec: spec, resolved: r,
		Gate: Gate{MaxErrorPercent: r.Limit.MaxErrorPercent, MinRequests: r.Limit.MinRequests, CountsOnly: r.Limit.CountsOnly, fraction: r.Limit.Fraction},
	}
	for _, q := range spec.GetAnalysis() {
		p.Queries = append(p.Queries, Query{
			Name: q.GetName(), Provider: providerOf(q), Timeout: timeoutOf(q), interval: units.Seconds(q.GetIntervalSeconds()),
			Max: q.GetMaxValue(), HasMax: !q.GetNoMaxValue(), MaxGiven: !q.GetNoMaxValue() && q.GetMaxValue() != 0,
			Min: q.GetMinValue(), HasMin: hasMin(q),
			initialDelay: units.Seconds(q.GetInitialDelaySeconds()), failureLimit: q.GetFailureLimit(), firstStep: int(q.GetSkipSteps()),
			when: q.GetWhen(), advisory: q.GetAdvisory(), delay: units.Seconds(q.GetDelaySeconds()),
		})
	}
	return p
}
