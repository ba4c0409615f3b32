package oldrecords

import (
	"testing"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

func TestOldSettingsGetTheirGate(t *testing.T) {
	sequential := &donav1.AnalysisQuery{Name: "error rate", Provider: "sequential"}
	compare := &donav1.AnalysisQuery{Name: "built-in comparison", Provider: "dona-compare"}
	for want, checks := range map[string][]*donav1.AnalysisQuery{
		"threshold":  {{Name: "mine", Provider: "dona-compare"}},
		"sequential": {sequential},
		"compare":    {compare, sequential},
	} {
		var specs [5]*donav1.StartRolloutRequest
		for i := range specs {
			specs[i] = &donav1.StartRolloutRequest{StepSeconds: 30, Analysis: checks}
		}
		Convert(specs[0])
		Convert(&statev1.Rollout{Id: "r", Spec: specs[1]})
		Convert(&statev1.BakeCalls{Evidence: &statev1.BakeEvidence{Spec: specs[2]}})
		Convert(&statev1.VariantHistory{PromotionWatch: &statev1.PromotionWatch{Spec: specs[3]}, BakeRollback: &statev1.BakeRollback{Spec: specs[4]}})
		for i, spec := range specs {
			if spec.Gate != want {
				t.Errorf("record %d has the gate %q, want %s", i, spec.Gate, want)
			}
		}
	}
}
