// Package comparegate has the names, limits and check of the compare gate, as a rollout's settings
// hold them. Package comparison implements the gate.
package comparegate

import (
	"slices"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	// Name is the value of the gate setting in service files and on the command line.
	Name = "compare"
	// Provider is the name of the gate's analysis plugin. A built-in named "compare" would
	// replace a plugin that a user has already installed under that name.
	Provider = "dona-compare"
	// CheckName distinguishes the gate from a check of a user's plugin with the same name.
	CheckName = "built-in comparison"

	// NoErrorLimit is the max_error_percent of a rollout with the gate and no explicit limit.
	NoErrorLimit = 100
	// NoStepMinimum is its min_requests without an explicit value. The host then requires the
	// default number once per rollout instead of in every step.
	NoStepMinimum = 0

	// MaxAccepted limits an accept list, and the differences that are accepted for one variant.
	MaxAccepted = 64
)

// Query returns the check that selects the gate.
func Query() *donav1.AnalysisQuery {
	return &donav1.AnalysisQuery{Name: CheckName, Provider: Provider, NoMaxValue: true}
}

// IsCheck reports whether a check selects the gate.
func IsCheck(q *donav1.AnalysisQuery) bool {
	return q.GetProvider() == Provider && q.GetName() == CheckName
}

// Selected reports whether a rollout or template, which may be nil, has the gate.
func Selected(r *donav1.StartRolloutRequest) bool {
	return r.GetGate() == Name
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
	return slices.ContainsFunc(r.GetAnalysis(), func(q *donav1.AnalysisQuery) bool { return IsCheck(q) && q.GetAdvisory() })
}
