// Package tests is the analysis plugin dona-tests, which decides on the results of a release's own
// tests. It sends no request: an endpoint of the canary has run them, and the host passes the results.
package tests

import (
	"bytes"
	"context"
	"encoding/json"
	"slices"

	"github.com/dodona-project/dodona/internal/evidence/releasetests"
	"github.com/dodona-project/dodona/internal/protocol"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// maxListed keeps the evidence within its limit of 64 KiB.
const maxListed = 24

// evidence enters the audit log, so it has names but not the message.
type evidence struct {
	Runs        int      `json:"runs"`
	Passed      int      `json:"passed"`
	Regressions testList `json:"regressions"`
	Failing     testList `json:"failing_on_both"`
	Flaky       testList `json:"flaky"`
	Unmatched   testList `json:"not_run_on_stable"`
	Ambiguous   testList `json:"ambiguous"`
	Skipped     testList `json:"skipped"`
}

type testList struct {
	Count int      `json:"count"`
	First []string `json:"first,omitempty"`
}

func listOf(tests []*donav1.TestCase) testList {
	return testList{Count: len(tests), First: releasetests.Names(tests[:min(len(tests), maxListed)])}
}

// Evaluate breaches if a test stops the release, and names each such test. Its value is their number.
func Evaluate(_ context.Context, req *pluginv1.EvaluateRequest) (*pluginv1.EvaluateReply, error) {
	e := releasetests.Evaluate(req.GetTests(), req.GetStableVariant(), req.GetCanaryVariant())
	reply := &pluginv1.EvaluateReply{Verdict: e.Verdict, Detail: e.Detail}
	if e.Verdict == donav1.Verdict_VERDICT_MISSING {
		return reply, nil
	}
	stopping := e.Stopping()
	reply.Value, reply.HasValue, reply.Differences = float64(len(stopping)), true, differences(stopping)
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false) // every name has a ">"
	err := encoder.Encode(evidence{
		Runs: len(req.Tests.Runs), Passed: e.Passed, Regressions: listOf(e.Regressions), Failing: listOf(e.Failing), Flaky: listOf(e.Flaky),
		Unmatched: listOf(e.Unmatched), Ambiguous: listOf(e.Ambiguous), Skipped: listOf(e.Skipped),
	})
	reply.Evidence = text.Bytes()
	return reply, err
}

// differences names the tests, or their suites if a breach cannot have that many names.
func differences(tests []*donav1.TestCase) []string {
	if len(tests) <= protocol.MaxDifferences {
		return releasetests.Names(tests)
	}
	inSuite := func(test *donav1.TestCase) bool { return test.Suite != "" }
	others := slices.DeleteFunc(slices.Clone(tests), inSuite)
	return append(releasetests.Suites(tests), releasetests.Names(others)...)
}
