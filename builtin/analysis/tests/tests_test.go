package tests_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/builtin/analysis/tests"
	"github.com/dodona-project/dodona/internal/protocol"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

func TestABreachNamesItsTestsOrElseTheirSuites(t *testing.T) {
	const passed, failed = donav1.TestCase_OUTCOME_PASSED, donav1.TestCase_OUTCOME_FAILED
	for regressions, want := range map[int][]string{2: {"s0 > t0", "s1 > t1"}, protocol.MaxDifferences + 1: {"s0", "s1"}} {
		results := &donav1.TestResults{Runs: slices.Repeat([]*donav1.TestRun{{Requests: 1}}, 4), Message: "private"}
		for n := range regressions {
			outcomes := []donav1.TestCase_Outcome{passed, failed, passed, failed}
			results.Tests = append(results.Tests, &donav1.TestCase{Suite: fmt.Sprint("s", n%2), Name: fmt.Sprint("t", n), Outcomes: outcomes})
		}
		reply, err := tests.Evaluate(t.Context(), &pluginv1.EvaluateRequest{Tests: results})
		if err != nil || reply.Verdict != donav1.Verdict_VERDICT_BREACH || !slices.Equal(reply.Differences, want) {
			t.Fatalf("%d regressions: got %v, %v", regressions, reply, err)
		}
		if !strings.Contains(string(reply.Evidence), `"s0 > t0"`) || strings.Contains(reply.String(), "private") {
			t.Errorf("the reply lacks a name, or has the message: %v", reply)
		}
	}
}

func TestWithoutResultsItIsMissing(t *testing.T) {
	reply, err := tests.Evaluate(t.Context(), &pluginv1.EvaluateRequest{})
	if err != nil || reply.Verdict != donav1.Verdict_VERDICT_MISSING {
		t.Errorf("got %v, %v", reply, err)
	}
}
