package rollout

import (
	"slices"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"

	"github.com/dodona-project/dodona/host/limits"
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

func (c classifier) succeeded(call *donav1.CallOutcome) bool {
	if len(c.failure)+len(c.success) == 0 {
		return call.GetSuccess()
	}
	status, ok := limits.ParseStatus(call.GetCode())
	contains := func(r limits.StatusRange) bool { return ok && r.Low <= status.Low && status.High <= r.High }
	return slices.ContainsFunc(c.success, contains) || call.GetSuccess() && !slices.ContainsFunc(c.failure, contains)
}
