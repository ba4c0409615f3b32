package verdict

import (
	"fmt"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/release/callstats"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// This file applies the watch of a successor to a deployment that has moved all traffic in one step.
// Its calls are not sampled, so the symptoms are those that a status shows.

const (
	// shortestTrial lets callers receive the weights, and report for several seconds.
	shortestTrial = 10 * time.Second
	// longestTrial exceeds the default upstream timeout, after which a call that hangs is reported.
	longestTrial = 70 * time.Second
)

// FirstRequests are the calls of a variant that has just replaced another.
type FirstRequests struct {
	Window        *statev1.Window
	Replaced      *statev1.Window
	Usual         *statev1.Histogram // of the replaced variant
	Since         int64              // the Unix second of the switch
	Watched       time.Duration
	LacksEndpoint bool
}

// A TrialResult is the zero value while the calls show nothing yet.
type TrialResult struct {
	Passed, Failed bool
	// Worse means that the replaced variant is expected to do better.
	Worse  bool
	Reason string // a predicate of the new variant
}

// Evaluate decides whether the first requests have worked.
func (f FirstRequests) Evaluate(now time.Time) TrialResult {
	own := &statev1.Window{Buckets: slices.DeleteFunc(slices.Clone(f.Window.GetBuckets()), func(b *statev1.Bucket) bool { return b.GetSecond() < f.Since })}
	calls := callstats.SumAfter(own, 0)
	failures := callstats.Unanswered(calls)
	before := OutcomesAfter(f.Replaced, 0).FailureRate()
	failing := TrialResult{Failed: true, Worse: before <= mostRate, Reason: fmt.Sprintf("failed %s requests", failures)}
	if _, fails := f.successor(own).Fails(now); fails && failing.Worse {
		return failing
	}
	symptom, rate := f.newSymptom(calls)
	// A few calls that went wrong may be chance, so the trial waits for more of them.
	over := f.Watched >= longestTrial
	conclusive := over || failures.Total >= latestCalls
	doubtful := failures.Value() > minFailureLimit || symptom != classify.None
	expected := failures.Total == 0 && callstats.SumAfter(f.Replaced, f.Since-int64(time.Minute.Seconds())).GetRequests() >= TrialCalls
	switch {
	case f.Watched < shortestTrial:
		return TrialResult{}
	case f.LacksEndpoint:
		return TrialResult{Failed: true, Worse: true, Reason: "has no eligible endpoint left"}
	case !conclusive && (doubtful || expected):
		return TrialResult{}
	case mostly(failures):
		return failing
	case symptom != classify.None && rate.Total >= TrialCalls:
		// The refusals may be a security fix, which a return would undo.
		return TrialResult{Failed: true, Worse: symptom != classify.Denied, Reason: fmt.Sprintf("returned %s in %s requests", nounOf(symptom.String()), rate)}
	case failures.Total == 0:
		return TrialResult{Passed: true, Reason: "has had no requests"}
	}
	return TrialResult{Passed: true, Reason: fmt.Sprintf("answered %d of its first %d requests", failures.Total-failures.Bad, failures.Total)}
}

// successor tolerates what a promotion without an error limit would.
func (f FirstRequests) successor(own *statev1.Window) Successor {
	plan, counts := Plan{noErrorLimit: true}, &statev1.StepCounts{Stable: f.Usual}
	return Successor{Window: own, Standby: &statev1.VariantRecord{
		FailureLimit: plan.FailureLimit(counts, false), Rates: plan.RatesAtEnd(counts, nil, time.Unix(f.Since, 0)),
	}}
}

// newSymptom returns a symptom that most calls have, far more often than before, or classify.None.
func (f FirstRequests) newSymptom(calls *statev1.Histogram) (classify.Symptom, callstats.Rate) {
	for _, s := range []classify.Symptom{classify.NotFound, classify.ClientError, classify.Denied} {
		p, _ := newProbe(s, f.Usual, nil)
		rate := callstats.Rate{Bad: callstats.SymptomCount(calls, StoredSymptom(s)), Total: callstats.Total(calls.GetSymptoms())}
		limit := max(mostRate, farAbove(p.usual))
		if s == classify.Denied { // a fix closes some routes, but not all
			limit = max(limit, BrokenRate)
		}
		if rate.Value() > limit {
			return s, rate
		}
	}
	return classify.None, callstats.Rate{}
}
