package verdict

import (
	"cmp"
	"fmt"
	"time"

	"github.com/dodona-project/dodona/host/internal/domain/tally"
	"github.com/dodona-project/dodona/host/internal/support/units"
	"github.com/dodona-project/dodona/internal/classify"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A promoted variant is watched for as long as it has a standby. There is no control group then,
// so its failures are compared with a limit that is set at the promotion.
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
	latest, enough := all.onWorkingRoutes(w.GetWorkingRoutes()).latest(symptomCalls, symptomSeconds)
	switch {
	case len(all) == 0:
		return ""
	case !enough:
		return was
	}
	for s := classify.NotFound; s < classify.None; s++ {
		p, known := newProbe(s, usual, accepted)
		p = p.withIndexPages(usual)
		if known && p.widespread(latest, w.GetWorkingRoutes()) {
			return cmp.Or(was, fmt.Sprintf("%s in %s requests, against %.0f%% before its promotion", nounOf(s.String()), p.rate(latest), 100*p.usual))
		}
	}
	return ""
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

// A standby trial finds out whether a promoted variant is the cause of its failures. Callers send
// a random share of their GET and HEAD requests to the standby, so an outage that both variants
// share shows no difference.
const (
	// TrialCalls is the fewest calls that show whether a variant works.
	TrialCalls = 5

	trialMinTime   = 10 * time.Second
	trialUsualTime = 30 * time.Minute
	trialEvidence  = 7 // a count errs with a probability below e^-7, about 0.1%
	// Counting starts again after this time and this many calls to the standby, so that a shared
	// outage does not hide that only one variant has recovered from it.
	trialRound      = time.Minute
	trialRoundCalls = 50
)

// TrialResult is what a running standby trial calls for.
type TrialResult int

// The results.
const (
	ContinueTrial TrialResult = iota
	RestartTrial              // discard the counts
	EndTrial                  // the standby does no better
	RollBack                  // the standby is clearly better
)

// EvaluateTrial decides about a running trial.
func EvaluateTrial(t *statev1.StandbyTrial, now time.Time) TrialResult {
	promoted, standby := t.GetPromoted(), t.GetStandby()
	counted := now.Sub(units.FromMS(t.CountedSinceMs))
	bothFail := standby.GetFailed()*promoted.GetTotal()*2 > promoted.GetFailed()*standby.GetTotal()
	switch {
	case counted < trialMinTime:
		return ContinueTrial
	case clearlyBetter(standby, promoted):
		return RollBack
	case clearlyBetter(promoted, standby), trialIsFutile(t, now):
		return EndTrial
	case counted > trialRound && standby.GetTotal() >= trialRoundCalls && bothFail:
		return RestartTrial
	}
	return ContinueTrial
}

// trialIsFutile reports whether a trial has had enough time and calls, without a sign that the
// standby is better. Time alone is not enough: a quiet site may not have tried the standby yet,
// and a trial that was given up does not start again.
func trialIsFutile(t *statev1.StandbyTrial, now time.Time) bool {
	enoughTime := now.Sub(units.FromMS(t.StartedMs)) > trialUsualTime
	enoughCalls := t.GetStandby().GetTotal() >= trialRoundCalls
	return enoughTime && enoughCalls && !looksBetter(t.GetStandby(), t.GetPromoted(), 0)
}

// TrialFailures is the failure rate of one variant in a trial.
func TrialFailures(c *statev1.StandbyTrial_Calls) tally.Rate {
	return tally.Rate{Bad: c.GetFailed(), Total: c.GetTotal()}
}

// clearlyBetter reports whether a looks better than b, and chance does not explain it.
func clearlyBetter(a, b *statev1.StandbyTrial_Calls) bool {
	failed := tally.Rates{Canary: TrialFailures(b), Stable: TrialFailures(a)}
	proven := min(a.GetTotal(), b.GetTotal()) >= TrialCalls && failed.EvidenceWorse() > trialEvidence
	return proven && looksBetter(a, b, passZ)
}

// looksBetter reports whether a fails at most half as often as b. Responding with 404 or a
// redirect instead, as old code does on a new route, is not better. z is the z-score with which
// that must be ruled out; 0 compares the observed rates.
func looksBetter(a, b *statev1.StandbyTrial_Calls, z float64) bool {
	rate := TrialFailures(b).Value()
	failsLess := rate > 0 && TrialFailures(a).Value() <= rate/2
	unusual := tally.Rates{
		Canary: tally.Rate{Bad: b.GetUnusual(), Total: b.GetTotal()},
		Stable: tally.Rate{Bad: a.GetUnusual(), Total: a.GetTotal()},
	}
	return failsLess && unusual.Worse(rate/4, z)
}
