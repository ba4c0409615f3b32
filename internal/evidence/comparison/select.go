package comparison

import (
	"slices"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Gate is the value of the gate setting in service files and on the command line.
const Gate = "compare"

// Selected reports whether a rollout or template, which may be nil, has the gate.
func Selected(r *donav1.StartRolloutRequest) bool {
	return r.GetGate() == Gate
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
