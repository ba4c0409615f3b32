package comparison

import (
	"cmp"
	"fmt"
	"slices"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Gate is the value of the gate setting in service files and on the command line.
const Gate = "compare"

// Selected reports whether a rollout or template, which may be nil, has the gate.
func Selected(r *donav1.StartRolloutRequest) bool {
	return slices.ContainsFunc(r.GetAnalysis(), IsGate)
}

// AdvisoryQuery returns the check that collects the comparison for other checks, but leaves
// the decision to them.
func AdvisoryQuery() *donav1.AnalysisQuery {
	q := Query()
	q.Advisory = true
	return q
}

// SelectedAsAdvisory reports whether a rollout or template has the check of [AdvisoryQuery].
func SelectedAsAdvisory(r *donav1.StartRolloutRequest) bool {
	return slices.ContainsFunc(r.GetAnalysis(), func(q *donav1.AnalysisQuery) bool { return IsGate(q) && q.GetAdvisory() })
}

// DefaultLimits gives the limits that the user omitted their defaults for the gate.
func DefaultLimits(r *donav1.StartRolloutRequest, hasMaxError, hasMinRequests bool) {
	if !hasMaxError {
		r.MaxErrorPercent, r.MaxErrorFraction = NoErrorLimit, 0
	}
	if hasMinRequests {
		r.MinRequests = max(r.MinRequests, 1) // with every gate, an explicit 0 requires one request in each step
	} else {
		r.MinRequests = NoStepMinimum
	}
}

// StepsWarning describes custom steps that make the gate decide on less evidence than the steps
// of defaults do, or returns "". Shorter steps get no warning, because their author wants speed.
// r may be nil. setting is evidence_wait with a value, as the user would write it.
func StepsWarning(r, defaults *donav1.StartRolloutRequest, setting string) string {
	const (
		wantedRequests     = 700
		maxComparableShare = 9000 // basis points; above it, stable has too little traffic
	)
	choseEvidence := r.GetEvidenceWaitSeconds() > 0 || r.GetNoTraffic() || r.GetMinRequests() >= wantedRequests
	if !Selected(r) || choseEvidence {
		return ""
	}
	steps, defaultSteps := timedSteps(r), timedSteps(defaults)
	compares := slices.ContainsFunc(steps, func(s timedStep) bool { return s.share > 0 && s.share <= maxComparableShare })
	hasShortStep := slices.ContainsFunc(steps, func(s timedStep) bool { return s.seconds < defaults.StepSeconds })
	faster := hasShortStep && totalSeconds(steps) < totalSeconds(defaultSteps)
	if !compares || faster || slices.Equal(steps, defaultSteps) {
		return ""
	}
	minimum := fmt.Sprintf("%d canary requests", defaults.MinRequests)
	if r.MinRequests != NoStepMinimum {
		minimum = fmt.Sprintf("%d of the canary's requests in each step", r.MinRequests)
	}
	return fmt.Sprintf("with custom steps, the compare gate requires only %s instead of waiting for %d; to wait for them, add %s",
		minimum, wantedRequests, setting)
}

type timedStep struct{ share, seconds uint32 }

func timedSteps(r *donav1.StartRolloutRequest) (steps []timedStep) {
	for _, s := range r.Schedule {
		steps = append(steps, timedStep{s.BasisPoints, cmp.Or(s.Seconds, r.StepSeconds)})
	}
	return steps
}

func totalSeconds(steps []timedStep) (total uint64) {
	for _, s := range steps {
		total += uint64(s.seconds)
	}
	return total
}
