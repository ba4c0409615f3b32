package rollout

import (
	"slices"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"

	"github.com/dodona-project/dodona/host/limits"
	"github.com/dodona-project/dodona/internal/comparison"
)

// classifier overrides the client's classification of a call by its status.
type classifier struct{ failure, success []limits.StatusRange }

func classifierOf(spec *donav1.StartRolloutRequest) classifier {
	parse := func(texts []string) (ranges []limits.StatusRange) {
		for _, text := range texts {
			if r, ok := limits.ParseStatus(text); ok {
				ranges = append(ranges, r)
			}
		}
		return ranges
	}
	return classifier{parse(spec.GetFailureStatuses()), parse(spec.GetSuccessStatuses())}
}

// symptom classifies a call for the compare gate, which ignores the success statuses.
func (c classifier) symptom(call *donav1.CallOutcome) comparison.Symptom {
	if listsStatus(c.success, call) {
		return comparison.None
	}
	return comparison.SymptomOf(call, !c.succeeded(call))
}

func (c classifier) succeeded(call *donav1.CallOutcome) bool {
	return listsStatus(c.success, call) || call.GetSuccess() && !listsStatus(c.failure, call)
}

func listsStatus(ranges []limits.StatusRange, call *donav1.CallOutcome) bool {
	if len(ranges) == 0 {
		return false
	}
	status, ok := limits.ParseStatus(call.GetCode())
	return ok && slices.ContainsFunc(ranges, func(r limits.StatusRange) bool { return r.Low <= status.Low && status.High <= r.High })
}
