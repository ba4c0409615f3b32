package oldrecords

import donav1 "github.com/dodona-project/dodona/proto/dona/v1"

// convertGate names the gate in the settings of a host up to 0.9.0, whose checks selected it.
// spec may be nil.
func convertGate(spec *donav1.StartRolloutRequest) {
	if spec.GetGate() != "" || spec.GetStepSeconds() == 0 {
		return
	}
	spec.Gate = "threshold"
	for _, q := range spec.Analysis {
		switch {
		case q.GetProvider() == "dona-compare" && q.GetName() == "built-in comparison":
			spec.Gate = "compare"
			return
		case q.GetProvider() == "sequential":
			spec.Gate = "sequential"
		}
	}
}
