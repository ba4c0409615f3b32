package callcounts

import (
	"slices"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Statuses override the client's classification of a call.
type Statuses struct{ Failure, Success []limits.StatusRange }

// StatusesOf parses failure_statuses and success_statuses, and skips invalid entries.
func StatusesOf(spec *donav1.StartRolloutRequest) Statuses {
	parse := func(texts []string) (ranges []limits.StatusRange) {
		for _, text := range texts {
			if r, ok := limits.ParseStatus(text); ok {
				ranges = append(ranges, r)
			}
		}
		return ranges
	}
	return Statuses{Failure: parse(spec.GetFailureStatuses()), Success: parse(spec.GetSuccessStatuses())}
}

// symptom classifies a call. A success status is a normal response.
func (s Statuses) symptom(call *donav1.CallOutcome) classify.Symptom {
	if listsStatus(s.Success, call) {
		return classify.None
	}
	return classify.Call(call, !s.succeeded(call))
}

func (s Statuses) succeeded(call *donav1.CallOutcome) bool {
	return listsStatus(s.Success, call) || call.GetSuccess() && !listsStatus(s.Failure, call)
}

func listsStatus(ranges []limits.StatusRange, call *donav1.CallOutcome) bool {
	if len(ranges) == 0 {
		return false
	}
	status, ok := limits.ParseStatus(call.GetCode())
	return ok && slices.ContainsFunc(ranges, func(r limits.StatusRange) bool { return r.Low <= status.Low && status.High <= r.High })
}
