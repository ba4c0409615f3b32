package verdict

import (
	"cmp"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/rehearse"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	// MaxComparableShare is the highest share that leaves stable enough traffic to compare with.
	// Above it, a step that needs a baseline is repeated at ControlShare.
	MaxComparableShare = 90 * units.PerPercent
	ControlShare       = 50 * units.PerPercent

	// SequentialProvider is the plugin of the sequential gate. SequentialLimit is the key of its
	// error limit, in percent.
	SequentialProvider = limits.SequentialGate
	SequentialLimit    = "limit"
)

// defaults has the values that apply to the unset fields of a request.
var defaults = func() *donav1.StartRolloutRequest {
	r := &donav1.StartRolloutRequest{}
	for _, s := range limits.RolloutSettings(r) {
		s.SetDefault()
	}
	return r
}()

// Gate is the way in which a rollout evaluates the canary's errors.
type Gate uint8

// The gates.
const (
	Threshold  Gate = iota // a fixed limit on the error rate
	Sequential             // a sequential test of that limit, in a plugin
	Compare                // a comparison with stable, in a plugin
)

// Plan has a rollout's settings, with the gate and the defaults resolved.
type Plan struct {
	Canary, Stable string
	Steps          []uint32 // whole percents, rounded down
	StepDuration   time.Duration
	Limit          Limit
	Gate           Gate
	Spec           *donav1.StartRolloutRequest // the other settings; nil = defaults

	// The compare gate is a query, and needs neither limit.
	gateQuery                   int
	advisory                    bool // its verdict has no effect
	noErrorLimit, noStepMinimum bool
}

// PlanOf interprets settings that have their gate and its check; see [limits.WithGate].
func PlanOf(spec *donav1.StartRolloutRequest) Plan {
	p := Plan{
		Canary: spec.GetCanaryVariant(), Stable: spec.GetStableVariant(),
		StepDuration: units.Seconds(spec.GetStepSeconds()), Limit: LimitOf(spec), Spec: spec,
	}
	p.Limit.CountsOnly = slices.ContainsFunc(spec.GetAnalysis(), IsSequential)
	switch spec.GetGate() {
	case limits.SequentialGate:
		p.Gate = Sequential
	case comparegate.Name:
		p.Gate = Compare
		p.gateQuery = slices.IndexFunc(spec.GetAnalysis(), comparegate.IsCheck)
		p.advisory = comparegate.SelectedAsAdvisory(spec)
		p.noErrorLimit = spec.GetMaxErrorPercent() == comparegate.NoErrorLimit
		p.noStepMinimum = spec.GetMinRequests() == comparegate.NoStepMinimum
	}
	// The checks of hangs, latency and declared routes use the default limits with every gate.
	if p.noErrorLimit {
		p.Limit.MaxErrorPercent = defaults.MaxErrorPercent
	}
	if p.noStepMinimum {
		p.Limit.MinRequests = defaults.MinRequests
	}
	for i := range spec.GetSchedule() {
		share := p.Step(i).GetBasisPoints()
		p.Steps = append(p.Steps, share/units.PerPercent)
		if share > 0 && share == spec.GetShareLimit() {
			break
		}
	}
	if p.Steps == nil {
		p.Steps = spec.GetSteps()
	}
	return p
}

// IsSequential reports whether a query selects the sequential gate.
func IsSequential(q *donav1.AnalysisQuery) bool { return q.GetProvider() == SequentialProvider }

// TestsErrorLimit reports whether a query is a sequential test of the rollout's own error limit.
func TestsErrorLimit(q *donav1.AnalysisQuery) bool {
	return IsSequential(q) && q.GetConfig().GetFields()[SequentialLimit] == nil
}

// DecidesWithoutTraffic reports whether a rollout has a check or an approval that needs no requests.
func DecidesWithoutTraffic(spec *donav1.StartRolloutRequest) bool {
	decides := func(q *donav1.AnalysisQuery) bool {
		builtIn := IsSequential(q) || comparegate.IsCheck(q) || rehearse.IsCheck(q) // a rehearsal may compare nothing
		return !q.GetAdvisory() && !builtIn
	}
	return slices.ContainsFunc(spec.GetAnalysis(), decides) || slices.ContainsFunc(spec.GetSchedule(), (*donav1.RolloutStep).GetApproval)
}

// HasDefaultLimits reports whether the user set neither max_error nor min_requests.
func (p Plan) HasDefaultLimits() bool {
	if p.Gate == Compare {
		return p.noErrorLimit && p.noStepMinimum && p.Spec.GetMaxErrorFraction() == 0
	}
	return LimitOf(p.Spec) == LimitOf(defaults)
}

// ComparisonQuery returns the index of the compare gate's query, or -1.
func (p Plan) ComparisonQuery() int {
	if p.Gate != Compare {
		return -1
	}
	return p.gateQuery
}

// comparisonDecides reports whether compareRules apply.
func (p Plan) comparisonDecides() bool { return p.Gate == Compare && !p.advisory }

// HasDecidingCheck reports whether anything evaluates the canary's responses, or an operator must.
// That is false only if the comparison is advisory and nothing takes its place.
func (p Plan) HasDecidingCheck() bool {
	otherLimit := !p.noErrorLimit || p.Limit.CountsOnly
	return !p.advisory || otherLimit || DecidesWithoutTraffic(p.Spec)
}

// LimitedSymptoms lists the symptoms for which an explicit limit replaces the comparison.
func (p Plan) LimitedSymptoms() (symptoms []string) {
	if !p.noErrorLimit || p.Limit.CountsOnly {
		symptoms = append(symptoms, classify.Failure.String())
	}
	if p.Spec.GetMaxLatencyMs() > 0 || p.Spec.GetMaxLatencyRatio() > 0 {
		symptoms = append(symptoms, classify.Slow.String())
	}
	return symptoms
}

// Step returns the step at an index.
func (p Plan) Step(i int) *donav1.RolloutStep {
	schedule := p.Spec.GetSchedule()
	if len(schedule) == 0 {
		return &donav1.RolloutStep{BasisPoints: p.Steps[i] * units.PerPercent}
	}
	if limit := p.Spec.GetShareLimit(); limit > 0 && schedule[i].BasisPoints > limit {
		return &donav1.RolloutStep{BasisPoints: limit}
	}
	return schedule[i]
}

// Duration is the configured duration of a step.
func (p Plan) Duration(step int) time.Duration {
	return cmp.Or(units.Seconds(p.Step(step).GetSeconds()), p.StepDuration)
}

// DurationWithDelay is how long a step is observed. A backend shows an event some time after it
// happened, so a query's delay extends each step, and the final measurement sees all of it.
func (p Plan) DurationWithDelay(step int) time.Duration {
	var delay uint32
	for _, q := range p.Spec.GetAnalysis() {
		if step >= int(q.GetSkipSteps()) && !q.GetAdvisory() {
			delay = max(delay, q.GetDelaySeconds())
		}
	}
	return p.Duration(step) + units.Seconds(delay)
}

// DefaultPace reports whether the plan has the default shares and durations.
func (p Plan) DefaultPace() bool {
	if p.Spec.GetShareLimit() > 0 { // only the default steps are merged
		return true
	}
	if len(p.Steps) != len(defaults.Schedule) {
		return false
	}
	for i, step := range defaults.Schedule {
		if p.Step(i).GetBasisPoints() != step.BasisPoints || p.Duration(i) != units.Seconds(defaults.StepSeconds) {
			return false
		}
	}
	return true
}

// Deadline is how long a rollout may go without progress.
func (p Plan) Deadline() time.Duration {
	return units.Seconds(cmp.Or(p.Spec.GetProgressDeadlineSeconds(), defaults.ProgressDeadlineSeconds))
}

// ErrorLimit is the highest acceptable error rate, from 0 to 1.
func (p Plan) ErrorLimit() float64 {
	for _, q := range p.Spec.GetAnalysis() {
		if IsSequential(q) && !TestsErrorLimit(q) {
			return q.GetConfig().GetFields()[SequentialLimit].GetNumberValue() / 100
		}
	}
	return float64(p.Limit.BasisPoints()) / units.FullShare
}

// relativeLimits reports whether the limits apply to the canary's excess over stable.
func (p Plan) relativeLimits() bool { return p.Spec.GetCompareStable() }

// excusesSharedFaults reports whether crashes and hangs count only if stable does not have them too.
// A queue worker would lose jobs while the host waits to see that.
func (p Plan) excusesSharedFaults() bool {
	return p.relativeLimits() || p.Gate == Compare && !p.Spec.GetWorker()
}

func (p Plan) percentile() float64 {
	return cmp.Or(p.Spec.GetLatencyPercentile(), defaults.LatencyPercentile)
}

func (p Plan) hangAfter() time.Duration {
	return units.Seconds(cmp.Or(p.Spec.GetHangSeconds(), defaults.HangSeconds))
}

func (p Plan) maxCrashes() uint32 {
	if p.Spec == nil || p.Spec.MaxCrashes == nil {
		return defaults.GetMaxCrashes()
	}
	return p.Spec.GetMaxCrashes()
}
