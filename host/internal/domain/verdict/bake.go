package verdict

import (
	"fmt"
	"slices"
	"time"

	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/comparison"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// leavesEvidenceToBake reports whether the evidence step need not wait, because the wanted evidence
// cannot arrive in time and a fallback will protect the visitors.
func (in *Input) leavesEvidenceToBake() bool {
	p, a := in.Plan, in.Comparison
	explicit := p.Spec.GetEvidenceWaitSeconds() > 0 || !p.noStepMinimum
	hasFallback := p.Spec.GetBakeSeconds() > 0 && !slices.Contains(a.Accepted, comparison.Migration)
	switch {
	case explicit, !hasFallback:
		return false
	case in.Rehearsal.Pages == 0, a.MostlyFailed, !in.canGatherEvidence():
		return false
	}
	left := p.evidenceWait()
	if in.gathersEvidence() {
		left -= in.Dwell
	}
	if a.Compared < wantedRequests {
		return a.Requests == 0 || in.timeToGet(wantedRequests-float64(a.Compared), a.Requests) > left
	}
	return in.timeToGet(wantedClients-float64(a.ComparedClients), a.Clients) > left
}

// A variant that fails only some of its reads has no long runs of second opinions. Its failure rate
// is compared with that of the fallback on the copies instead, as in a standby trial. A fault that
// both have makes a copy fail at least as often as any other read.
const (
	bakeRateCalls = 30
	// bakeRateTime is longer than a restart or a brief overload.
	bakeRateTime = 45 * time.Second
)

// DiscardsBakeRates reports whether counting starts again, because the failures are rare or shared.
func DiscardsBakeRates(e *statev1.BakeEvidence) bool {
	reads, copies := TrialFailures(e.Rates.GetPromoted()), TrialFailures(e.Rates.GetStandby())
	rare := reads.Total >= bakeRateCalls && reads.Value() <= e.FailureLimit
	shared := copies.Total >= TrialCalls && copies.Value() > reads.Value()/2
	return rare || shared
}

// NotFoundRate returns the share of such responses among a variant's usual calls.
func NotFoundRate(usual *statev1.Histogram) float64 {
	p, _ := newProbe(classify.NotFound, usual, nil)
	return p.usual
}

// BakeFault returns a proven fault of a baking variant, if it has one.
func BakeFault(e *statev1.BakeEvidence) comparison.Fault {
	if fault := (comparison.Bake{BakeEvidence: e}).ProvenFault(); fault.Detail != "" {
		return fault
	}
	reads, copies := e.Rates.GetPromoted(), e.Rates.GetStandby()
	minTime := bakeRateTime
	if reads.GetFailed() > copies.GetTotal()+bakeRateCalls { // proxies limit the copies, so visitors see these failures
		minTime = trialMinTime
	}
	lasted := e.DifferedUnixMs-e.Rates.GetCountedSinceMs() >= minTime.Milliseconds()
	if !lasted || TrialFailures(reads).Value() <= e.FailureLimit || !clearlyBetter(copies, reads) {
		return comparison.Fault{}
	}
	return comparison.Fault{
		Difference: classify.Failure.String(),
		Detail: fmt.Sprintf("%s failed %s reads, and %s failed %s copies of the failed ones",
			e.Settings.GetVariant(), TrialFailures(reads), e.Settings.GetFallback(), TrialFailures(copies)),
	}
}

// Unproven describes what a bake still waits for. It is empty once the variant is proven.
func Unproven(e *statev1.BakeEvidence) string {
	if route := (comparison.Bake{BakeEvidence: e}).Suspicion(); route != "" {
		return route + " has failed on it"
	}
	if e.UsualUnknown {
		return "the routes that visitors usually use are not known yet"
	}
	if len(e.Unused) == 0 {
		return ""
	}
	writes := 0
	for _, page := range e.Unused {
		if page.Write {
			writes++
		}
	}
	unused := fmt.Sprintf("%d of %d usual routes not used yet", len(e.Unused), len(e.Usual))
	switch writes {
	case 0:
		return unused
	case 1:
		return unused + ", including 1 write"
	}
	return fmt.Sprintf("%s, including %d writes", unused, writes)
}
