package verdict

import (
	"cmp"
	"fmt"

	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/callstats"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A promoted variant is watched for as long as it has a standby. There is no control group then,
// so its failures are compared with those of the standby before the promotion.

// minFailureLimit is the lowest rate that is too high for any service, whatever little is known about it.
const minFailureLimit = 0.1

// FailureLimit returns a rate well above the service's usual one, for a rollout that is ending. It is the
// most that is tolerated after the promotion.
// If a difference was accepted, the canary's own rate may be the usual one.
func (p Plan) FailureLimit(counts *statev1.StepCounts, accepted bool) float64 {
	usual := callstats.Unanswered(callstats.Sum(counts.GetEarlierStable(), counts.GetStable()))
	if canary := callstats.Unanswered(counts.GetCanary()); accepted && canary.Value() > usual.Value() {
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
func newSymptom(w *statev1.Window, usual *statev1.Histogram, accepted []string) (_ probe, _ callstats.Rate, found bool) {
	latest, enough := Observations(w.GetObservations()).onWorkingRoutes(w.GetWorkingRoutes()).latest(symptomCalls, symptomSeconds)
	for s := classify.NotFound; enough && s < classify.None; s++ {
		p, known := newProbe(s, usual, accepted)
		p = p.withIndexPages(usual)
		if known && p.widespread(latest, w.GetWorkingRoutes()) {
			return p, p.rate(latest), true
		}
	}
	return probe{}, callstats.Rate{}, false
}

// PreventsStop reports whether the very latest calls fail too often for a standby to stop. It
// needs less evidence than Successor.Fails, because it raises no alarm.
func (o Outcomes) PreventsStop(limit float64) bool { return o.FailureRate() > max(limit, mostRate) }
