package summary

import (
	"testing"

	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestHoldForUnansweredCallsNamesThem(t *testing.T) {
	in := release(donav1.RolloutStatus_STATE_HOLDING, "")
	in.Status.Analysis = []*donav1.AnalysisResult{
		{Name: "built-in unanswered calls", Provider: verdict.Provider, Verdict: donav1.Verdict_VERDICT_MISSING},
	}
	// One stall also causes this hold, so it is no warning.
	if s := Of(in); s.Headline != "v2 is on hold, because some requests got no response" || s.Level != notice {
		t.Errorf("got %v", s)
	}
}

func TestResultOfTheEarlierStepIsNotCalledStale(t *testing.T) {
	in := release(donav1.RolloutStatus_STATE_PROGRESSING, "")
	in.Status.Difference = "failure:POST /save"
	in.Status.Analysis = []*donav1.AnalysisResult{
		{Name: comparegate.CheckName, Cause: donav1.AnalysisResult_CAUSE_EARLIER_STEP, Detail: "stale: measured in another step"},
	}
	if s := Of(in); len(s.Evidence) != 1 || s.Evidence[0].Text != "not measured in this step yet" {
		t.Errorf("got %v", s)
	}
}
