package verdict

import (
	"slices"

	"github.com/dodona-project/dodona/host/release/callstats"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Without a control group, a variant is described by its own latest calls. Rollbacks, their
// verification, the standby watch and stops all use these three levels.
const (
	// BrokenRate is the failure rate at which a variant is of no use, even as a fallback.
	BrokenRate = 0.9
	// Above mostRate, a variant is failing whatever its usual rate is.
	mostRate = 0.5
	// Up to servingRate, a variant can take traffic back.
	servingRate = 0.2
	// No higher rate counts as usual, however long it has lasted.
	maxUsualRate = 0.8

	// TrialCalls is the fewest calls that show whether a variant works.
	TrialCalls = 5
	// latestCalls is how many calls show a level. Twice as many show a rate.
	latestCalls = 10
	// failingSeconds is how many seconds must contain a failure, so that one burst is ignored.
	failingSeconds = 3
)

func mostly(r callstats.Rate) bool { return r.Value() > mostRate }

// farAbove is twice a usual rate, or halfway from there to all calls.
func farAbove(usual float64) float64 { return min(2*usual, (1+usual)/2) }

// Outcomes holds a variant's failed or abandoned calls per second, newest first.
type Outcomes []callstats.Rate

// OutcomesAfter returns the part of a window that is later than a Unix second.
func OutcomesAfter(w *statev1.Window, second int64) Outcomes {
	return measureAfter(w, second, callstats.Unanswered)
}

func measureAfter(w *statev1.Window, second int64, of measure) (o Outcomes) {
	for _, b := range slices.Backward(w.GetBuckets()) {
		if b.GetSecond() <= second {
			break
		}
		o = append(o, of(b.GetCalls()))
	}
	return o
}

// latest sums the fewest recent seconds that contain n calls, if there are n.
func (o Outcomes) latest(n uint64) (r callstats.Rate, enough bool) {
	for _, second := range o {
		r = r.Plus(second)
		if r.Total >= n {
			return r, true
		}
	}
	return r, false
}

// FailureRate is the rate of the latest calls. It is 0 without any.
func (o Outcomes) FailureRate() float64 {
	r, _ := o.latest(2 * latestCalls)
	return r.Value()
}

// Broken reports whether nearly all of the latest calls failed.
func (o Outcomes) Broken() bool {
	r, enough := o.latest(latestCalls)
	return enough && r.Value() >= BrokenRate
}

// Serving reports whether there are n calls, and few of the latest n failed.
func (o Outcomes) Serving(n uint64) bool {
	r, enough := o.latest(n)
	return enough && r.Value() <= servingRate
}

// Exceeds reports whether the calls of some recent period clearly failed more often than limit.
func (o Outcomes) Exceeds(limit float64) bool {
	var r callstats.Rate
	seconds := 0
	for _, second := range o {
		r = r.Plus(second)
		if second.Bad > 0 {
			seconds++
		}
		if seconds >= failingSeconds && r.Surprise(limit) > holdSurprise {
			return true
		}
	}
	return false
}

// CanStandIn reports whether a last resort has served well throughout its latest calls.
func (o Outcomes) CanStandIn() bool { return o.Serving(latestCalls) && !o.Exceeds(minFailureLimit) }

// ConfirmsRollback reports whether stable has served well since it got the traffic back.
func (o Outcomes) ConfirmsRollback() bool { return len(o) >= failingSeconds && o.Serving(latestCalls) }

// RefutesRollback reports whether stable is broken since it got the traffic back, or fails most
// calls at twice the rate that the canary did.
func (o Outcomes) RefutesRollback(canary Outcomes) bool {
	own, enough := o.latest(2 * latestCalls)
	theirs, known := canary.latest(latestCalls)
	low, _ := own.Interval(passZ)
	farWorse := known && low > mostRate && theirs.Value() <= own.Value()/2
	return o.Broken() || enough && farWorse
}

// OnlyStableFails reports whether stable fails every call while the canary serves most of its own.
func (t Traffic) OnlyStableFails() bool {
	for _, sample := range []Sample{t.Last10, t.Last60, t.Step} {
		r := sample.rates(callstats.Failures)
		if r.Stable.Bad < r.Stable.Total {
			return false
		}
		if r.Stable.Total >= latestCalls {
			return r.Canary.Total > 0 && !mostly(r.Canary)
		}
	}
	return false
}
