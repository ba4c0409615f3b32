package rollout

import (
	"cmp"
	"time"

	"github.com/dodona-project/dodona/host/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Traffic shares are in basis points.
const (
	perPercent = 100
	fullShare  = 100 * perPercent
	// Above maxComparableShare a step that needs a baseline restarts at controlShare.
	maxComparableShare = 90 * perPercent
	controlShare       = 50 * perPercent
)

// defaults has the values that apply to the unset fields of a request.
var defaults = func() *donav1.StartRolloutRequest {
	r := &donav1.StartRolloutRequest{}
	for _, s := range limits.RolloutSettings(r) {
		s.SetDefault()
	}
	return r
}()

// Plan is what an operator asked for. It never changes while a rollout lives.
type Plan struct {
	Canary  string
	Stable  string
	Steps   []uint32 // whole percents, rounded down; the last is 100, or the share limit of a rolling update
	Dwell   time.Duration
	Gate    Gate
	Queries []Query

	spec *donav1.StartRolloutRequest // the other settings; nil = defaults
}

func seconds(n uint32) time.Duration { return time.Duration(n) * time.Second }

func (p Plan) step(i int) *donav1.RolloutStep {
	if schedule := p.spec.GetSchedule(); len(schedule) > 0 {
		if limit := p.spec.GetShareLimit(); limit > 0 && schedule[i].BasisPoints > limit {
			return &donav1.RolloutStep{BasisPoints: limit}
		}
		return schedule[i]
	}
	return &donav1.RolloutStep{BasisPoints: p.Steps[i] * perPercent}
}

func (p Plan) duration(step int) time.Duration {
	return cmp.Or(seconds(p.step(step).GetSeconds()), p.Dwell)
}

func (p Plan) compares() bool { return p.spec.GetCompareStable() }

// excusesSharedFaults reports whether crashes and hangs count only if stable does not have them too.
func (p Plan) excusesSharedFaults() bool { return p.compares() || p.compareGate() >= 0 }

func (p Plan) percentile() float64 {
	return cmp.Or(p.spec.GetLatencyPercentile(), defaults.LatencyPercentile)
}

func (p Plan) deadline() time.Duration {
	return seconds(cmp.Or(p.spec.GetProgressDeadlineSeconds(), defaults.ProgressDeadlineSeconds))
}

func (p Plan) hangAfter() time.Duration {
	return seconds(cmp.Or(p.spec.GetHangSeconds(), defaults.HangSeconds))
}

func (p Plan) maxCrashes() uint32 {
	if p.spec == nil || p.spec.MaxCrashes == nil {
		return defaults.GetMaxCrashes()
	}
	return p.spec.GetMaxCrashes()
}

// errorLimit is the highest acceptable error rate, from 0 to 1.
func (p Plan) errorLimit() float64 {
	for _, q := range p.spec.GetAnalysis() {
		if providerOf(q) == sequentialProvider && !limitFromGate(q) {
			return q.GetConfig().GetFields()[limitField].GetNumberValue() / 100
		}
	}
	return float64(p.Gate.limit()) / fullShare
}

func gateOf(spec *donav1.StartRolloutRequest) Gate {
	return Gate{MaxErrorPercent: spec.GetMaxErrorPercent(), MinRequests: spec.GetMinRequests(), fraction: spec.GetMaxErrorFraction()}
}

// hasMin reports whether a query has a lower bound. Only a bound of zero needs
// has_min_value.
func hasMin(q *donav1.AnalysisQuery) bool { return q.GetHasMinValue() || q.GetMinValue() != 0 }

func planOf(spec *donav1.StartRolloutRequest) Plan {
	p := Plan{
		Canary: spec.GetCanaryVariant(), Stable: spec.GetStableVariant(),
		Dwell: seconds(spec.GetStepSeconds()), Gate: gateOf(spec), spec: spec,
	}
	// The checks of hangs, latency and declared routes use the defaults with every gate.
	if !p.limitsErrors() {
		p.Gate.MaxErrorPercent = defaults.MaxErrorPercent
	}
	if !p.minimumPerStep() {
		p.Gate.MinRequests = defaults.MinRequests
	}
	for i := range spec.GetSchedule() {
		share := p.step(i).GetBasisPoints()
		if p.Steps = append(p.Steps, share/perPercent); share > 0 && share == spec.GetShareLimit() {
			break
		}
	}
	if p.Steps == nil {
		p.Steps = spec.GetSteps()
	}
	for _, q := range spec.GetAnalysis() {
		p.Gate.CountsOnly = p.Gate.CountsOnly || providerOf(q) == sequentialProvider
		p.Queries = append(p.Queries, Query{
			Name: q.GetName(), Provider: providerOf(q), Timeout: timeoutOf(q), interval: seconds(q.GetIntervalSeconds()),
			Max: q.GetMaxValue(), HasMax: !q.GetNoMaxValue(), MaxGiven: !q.GetNoMaxValue() && q.GetMaxValue() != 0,
			Min: q.GetMinValue(), HasMin: hasMin(q),
			initialDelay: seconds(q.GetInitialDelaySeconds()), failureLimit: q.GetFailureLimit(), firstStep: int(q.GetSkipSteps()),
			when: q.GetWhen(), advisory: q.GetAdvisory(), delay: seconds(q.GetDelaySeconds()),
		})
	}
	return p
}

// percent formats basis points as a percentage without trailing zeros.
func percent(basisPoints uint32) string { return number(float64(basisPoints) / perPercent) }
