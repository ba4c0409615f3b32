package verdict

import (
	"slices"

	"github.com/dodona-project/dodona/host/release/callstats"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Callers abandon calls to a healthy service too, such as long polls. Those count as failures only
// while they are far more common than usual.
const (
	// hangSurprise exceeds holdSurprise, because every recent period is tested.
	hangSurprise = 10
	// A caller takes time to give up, so the first seconds of traffic do not show what is usual.
	minUsualSeconds = 20
)

// Hangs reports whether the abandoned calls in a variant's window are a fault. usual has the
// service's earlier calls, and may be nil.
func Hangs(w *statev1.Window, usual *statev1.Histogram) bool {
	served := untilLastSuccess(w.GetBuckets())
	if len(served) == 0 {
		return true
	}
	if !showsUsual(usual) {
		usual = w.GetEarlier()
	}
	if !showsUsual(usual) {
		usual = callstats.SumAfter(&statev1.Window{Buckets: served}, 0)
	}
	base := min(abandonedRate(usual).Value(), maxUsualRate)
	limit := max(base+sharedMargin, farAbove(base))
	var recent callstats.Rate
	seconds := 0
	for i, b := range slices.Backward(w.Buckets) {
		second := abandonedRate(b.GetCalls())
		recent = recent.Plus(second)
		if second.Bad > 0 {
			seconds++
		}
		enough := seconds >= failingSeconds && (recent.Total >= 2*latestCalls || i == 0)
		if enough && recent.Value() > limit && recent.Surprise(base) > hangSurprise {
			return true
		}
	}
	return false
}

// FailuresAfter is OutcomesAfter without the abandoned calls, unless the variant hangs.
func FailuresAfter(w *statev1.Window, second int64, usual *statev1.Histogram) Outcomes {
	if Hangs(w, usual) {
		return OutcomesAfter(w, second)
	}
	return measureAfter(w, second, callstats.Failures)
}

func untilLastSuccess(buckets []*statev1.Bucket) []*statev1.Bucket {
	for i, b := range slices.Backward(buckets) {
		if b.GetCalls().GetRequests() > b.GetCalls().GetErrors() {
			return buckets[:i+1]
		}
	}
	return nil
}

func showsUsual(h *statev1.Histogram) bool {
	return callstats.Total(h.GetSymptoms()) >= minUsualSeconds*SecondWeight
}

func abandonedRate(h *statev1.Histogram) callstats.Rate {
	abandoned := callstats.Total(h.GetAbandoned())
	return callstats.Rate{Bad: abandoned, Total: abandoned + h.GetRequests()}
}
