// Package comparison implements the compare gate, which decides whether a canary is worse
// than stable. The host accumulates the calls that callers sampled in a [Recorder],
// and the built-in plugin calls [Evaluate] on the result.
package comparison

import donav1 "github.com/dodona-project/dodona/proto/dona/v1"

const (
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
)

// Query returns the check that selects the gate.
func Query() *donav1.AnalysisQuery {
	return &donav1.AnalysisQuery{Name: CheckName, Provider: Provider, NoMaxValue: true}
}

// IsGate reports whether a check selects the gate.
func IsGate(q *donav1.AnalysisQuery) bool {
	return q.GetProvider() == Provider && q.GetName() == CheckName
}
