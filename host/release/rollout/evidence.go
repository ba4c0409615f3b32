package rollout

import (
	"encoding/json"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/callstats"
	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	"github.com/dodona-project/dodona/internal/spec/rehearse"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// This file converts between the exported types and those of package verdict. Aliases would
// export that package's internals.

// Sample holds the calls of both variants over the same period. Nil is empty.
type Sample struct{ Canary, Stable *statev1.Histogram }

// Traffic is what clients reported during the current step.
type Traffic struct {
	Step Sample // calls that started in this step
	Late Sample // calls that started in an earlier step and ended in this one
	// Calls that ended in the last 3, 10 and 60 seconds of the step.
	Last3, Last10, Last60 Sample

	details verdict.Traffic // the fields above override those with the same names
}

func trafficOf(t verdict.Traffic) Traffic {
	return Traffic{Step: Sample(t.Step), Late: Sample(t.Late), Last3: Sample(t.Last3), Last10: Sample(t.Last10), Last60: Sample(t.Last60), details: t}
}

func (e Evidence) traffic() verdict.Traffic {
	t := e.Traffic.details
	t.Step, t.Late = verdict.Sample(e.Traffic.Step), verdict.Sample(e.Traffic.Late)
	t.Last3, t.Last10, t.Last60 = verdict.Sample(e.Traffic.Last3), verdict.Sample(e.Traffic.Last10), verdict.Sample(e.Traffic.Last60)
	return t
}

func (e Evidence) availability() verdict.Fleet {
	f := e.fleet
	f.CanaryEndpoints, f.Heartbeat = e.Endpoints, e.Heartbeat
	return f
}

func (e Evidence) canaryServes() bool { return e.availability().CanaryServes() }

func (e Evidence) stableProblem() string { return e.availability().StableProblem(e.traffic()) }

func (c Counts) rate() callstats.Rate { return callstats.Rate{Bad: c.Errors, Total: c.Requests} }

// counts returns the canary's counts for status and audit.
func (e Evidence) counts() Counts {
	r := e.traffic().WithLate(e.Counts.rate())
	return Counts{Requests: r.Total, Errors: r.Bad}
}

// input is what the rules know about a rollout.
func (s State) input(e Evidence, now time.Time) *verdict.Input {
	in := &verdict.Input{
		Plan: s.Plan.rules(), Counts: e.Counts.rate(), Traffic: e.traffic(), Fleet: e.availability(), Now: now,
		Progress: verdict.Progress{
			InStep: s.inStep(), Step: s.Step, Share: s.share(),
			StepStarted: s.StepStarted, LastTick: s.LastTick, Dwell: s.Dwell,
			ControlSplit: s.controlSplit, FullShareFailures: s.fullShareFailures, Interrupted: s.interrupted, Draw: s.draw,
			Pause: s.pause, Usual: s.usual,
			Crashes: s.crashes, GoneSince: s.GoneSince, Gone: s.Gone,
		},
	}
	if s.pausedAtZero() { // it is no search for the cause of a symptom
		in.Pause = nil
	}
	if s.inStep() {
		in.TimeLeft = s.timeLeft()
	}
	if len(s.stepsStarted) > 0 {
		in.FirstStepStarted = units.FromMS(s.stepsStarted[0])
	}
	if i := in.Plan.ComparisonQuery(); i >= 0 && i < len(e.Results) {
		in.Comparison = e.Results[i].comparison(s.Plan.Queries[i], now)
	}
	if i := slices.IndexFunc(s.Plan.spec.GetAnalysis(), rehearse.IsCheck); i >= 0 && i < len(e.Results) {
		in.Rehearsal = e.Results[i].rehearsal()
	}
	return in
}

// summarize adds the host's summary of the request to a result of the compare gate's plugin.
func (r *Result) summarize(q Query, req *pluginv1.EvaluateRequest, replaced bool) {
	result, detail := q.compare(r.Took)
	summary := verdict.Summarize(req, result == Pass)
	if replaced {
		summary.Quote(detail, result == Pass)
	}
	r.summary, _ = json.Marshal(summary) // it has only strings and integers
}

// comparison interprets a result of the compare gate's plugin.
func (r Result) comparison(q Query, now time.Time) verdict.Comparison {
	c := verdict.Comparison{Detail: r.Took.Detail, Began: r.Began}
	if json.Unmarshal(r.summary, &c.Summary) == nil {
		result, _ := q.compare(r.Took)
		c.Usable = result != Missing || c.Explains()
	} else { // the plugin failed, so its earlier state is all there is to show
		c.Assessment = comparison.ParseAssessment(r.Took.State)
	}
	c.Usable = c.Usable && !q.stale(r, now)
	return c
}

// trafficChecks are the built-in checks of the callers' reports.
func trafficChecks(in *verdict.Input) (checks []Check) {
	for _, c := range in.TrafficChecks() {
		checks = append(checks, Check{}.from(c))
	}
	return checks
}

func (c Check) rule() verdict.Check {
	return verdict.Check{
		Name: c.Name, Provider: c.Provider, Verdict: verdict.Verdict(c.Verdict),
		Value: c.Value, HasValue: c.HasValue, Bound: c.Bound, Detail: c.Detail, Cause: c.cause, Effects: c.effects,
	}
}

// from returns the check with the result of a rule.
func (c Check) from(r verdict.Check) Check {
	c.Name, c.Provider, c.Bound = r.Name, r.Provider, r.Bound
	c.Verdict, c.Detail, c.cause, c.effects = Verdict(r.Verdict), r.Detail, r.Cause, r.Effects
	c.Value, c.HasValue = r.Value, r.HasValue
	return c
}

func (g Gate) limit() verdict.Limit {
	return verdict.Limit{MaxErrorPercent: g.MaxErrorPercent, Fraction: g.fraction, MinRequests: g.MinRequests, CountsOnly: g.CountsOnly}
}

func (p Plan) rules() verdict.Plan {
	r := p.resolved
	r.Canary, r.Stable, r.Spec = p.Canary, p.Stable, p.spec
	r.Steps, r.StepDuration, r.Limit = p.Steps, p.Dwell, p.Gate.limit()
	return r
}
