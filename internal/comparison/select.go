package comparison

import (
	"slices"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Gate is the value of the gate setting in service files and on the command line.
const Gate = "compare"

// Selected reports whether a rollout or template, which may be nil, has the gate.
func Selected(r *donav1.StartRolloutRequest) bool {
	return slices.ContainsFunc(r.GetAnalysis(), IsGate)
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
