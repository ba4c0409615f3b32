package verdict

import (
	"cmp"
	"fmt"

	"github.com/dodona-project/dodona/host/internal/domain/tally"
	"github.com/dodona-project/dodona/host/internal/support/units"
	"github.com/dodona-project/dodona/internal/classify"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A promoted variant is watched for as long as it has a standby. There is no control group then,
// so its failures are compared with a limit that is set at the promotion. That is the highest of
// minFailureLimit, the rollout's own error limit and up to twice stable's failure rate, because a service
// that always fails that often would otherwise keep its standby forever. If stable served fewer than
// minBaseline requests, its usual rate is unknown, and the limit is mostRate.
const minFailureLimit = 0.1

// FailureLimit returns a rate well above the service's usual one, for a rollout that is ending.
// If a difference was accepted, the canary's own rate may be the usual one.
func (p Plan) FailureLimit(counts *statev1.StepCounts, accepted bool) float64 {
	usual := tally.Unanswered(tally.Sum(counts.GetEarlierStable(), counts.GetStable()))
	if canary := tally.Unanswered(counts.GetCanary()); accepted && canary.Value() > usual.Value() {
		usual = canary
	}
	if usual.Total < minBaseline {
		return mostRate
	}
	base, limit := min(usual.Value(), maxUsualRate), minFailureLimit
	if !p.noErrorLimit {
		limit = max(limit, float64(LimitOf(p.Spec).BasisPoints())/units.FullShare)
	}
	return min(max(limit, farAbove(base)), BrokenRate)
}

// FailsAsSuccessor reports whether a variant fails in a standby's place. limit is the result of
// FailureLimit, or 0 if that is unknown. A variant that was failing remains so when its callers
// give up, until it serves again.
func (o Outcomes) FailsAsSuccessor(limit float64, wasFailing bool) bool {
	limit = cmp.Or(limit, mostRate)
	return !o.recovered(limit) && (wasFailing || o.Exceeds(limit))
}

// OneClientFails reports whether the failures of a variant's last minute are within a limit, apart from
// those of one client among several.
func OneClientFails(w *statev1.Window, limit float64) bool {
	all, p := Observations(w.GetObservations()), probe{symptom: classify.Failure}
	latest, _ := all.latest(1, 60)
	worst := mostCommon(latest.where(p.affects), (*statev1.Observation).GetClient)
	isOther := func(call *statev1.Observation) bool { return call.Client != worst }
	_, _, others := p.byClient(all.where(isOther))
	return worst != 0 && others > 1 && p.rate(latest.where(isOther)).Value() <= cmp.Or(limit, mostRate)
}

// A successor has a new symptom after this many observations over this many seconds.
const (
	symptomCalls   = 10
	symptomSeconds = 10
)

// NewSymptom describes a symptom other than failures that most of a successor's latest calls
// have, although it was rare before the promotion. It is empty if there is none. was is its
// previous result, which stands until enough calls show otherwise.
func NewSymptom(w *statev1.Window, usual *statev1.Histogram, accepted []string, was string) string {
	all := Observations(w.GetObservations())
	_, enough := all.onWorkingRoutes(w.GetWorkingRoutes()).latest(symptomCalls, symptomSeconds)
	switch {
	case len(all) == 0:
		return ""
	case !enough:
		return was
	}
	p, rate, found := newSymptom(w, usual, accepted)
	if !found {
		return ""
	}
	return cmp.Or(was, fmt.Sprintf("%s in %s requests, against %.0f%% before its promotion", nounOf(p.symptom.String()), rate, 100*p.usual))
}

// NameOfNewSymptom returns the symptom that NewSymptom describes if it has no previous result.
func NameOfNewSymptom(w *statev1.Window, usual *statev1.Histogram, accepted []string) string {
	p, _, found := newSymptom(w, usual, accepted)
	if !found {
		return ""
	}
	return p.symptom.String()
}

// newSymptom finds none if no symptom qualifies, or if the calls are too few.
func newSymptom(w *statev1.Window, usual *statev1.Histogram, accepted []string) (_ probe, _ tally.Rate, found bool) {
	latest, enough := Observations(w.GetObservations()).onWorkingRoutes(w.GetWorkingRoutes()).latest(symptomCalls, symptomSeconds)
	for s := classify.NotFound; enough && s < classify.None; s++ {
		p, known := newProbe(s, usual, accepted)
		p = p.withIndexPages(usual)
		if known && p.widespread(latest, w.GetWorkingRoutes()) {
			return p, p.rate(latest), true
		}
	}
	return probe{}, tally.Rate{}, false
}

// PreventsStop reports whether the very latest calls fail too often for a standby to stop. It
// needs less evidence than FailsAsSuccessor, because it raises no alarm.
func (o Outcomes) PreventsStop(limit float64) bool { return o.FailureRate() > max(limit, mostRate) }

// recovered reports whether the latest calls are clearly within limit again.
func (o Outcomes) recovered(limit float64) bool {
	var r tally.Rate
	for i, second := range o {
		r = r.Plus(second)
		if i >= failingSeconds && r.Total >= 5*latestCalls {
			break
		}
	}
	return r.Total > 0 && r.Value() <= limit*3/4
}
