package summary

import (
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/releasetests"
	"github.com/dodona-project/dodona/internal/text/line"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// This file describes the canary's own tests.

// maxMessageWords limits the quote of a test's message. The report has all of it.
const maxMessageWords = 30

func isTests(c *donav1.AnalysisResult) bool { return c.GetProvider() == releasetests.Provider }

// testsCheck returns nil for a rollout without tests.
func (in *Input) testsCheck() *donav1.AnalysisResult {
	if at := slices.IndexFunc(in.Status.GetAnalysis(), isTests); at >= 0 {
		return in.Status.Analysis[at]
	}
	return nil
}

// testsWithoutResult describes tests that keep the canary from its first step until somebody acts.
func (in *Input) testsWithoutResult() *finding {
	c := in.testsCheck()
	waits := in.live() && !in.inStep() && in.Rollout.ReadyForTests
	if !waits || in.TestsRemedy == "" || c.GetCause() != donav1.AnalysisResult_CAUSE_OTHER {
		return nil
	}
	return &finding{
		level: warning, variant: in.canary(), attention: true,
		headline: in.canary() + " cannot get visitors yet, because its tests have no result",
		evidence: []*evidence{{Label: checkLabel(c), Text: withoutAdvice(c.Detail)}}, quotes: in.testMessage("Output"),
		now:     []string{in.serving(), "To continue, " + in.TestsRemedy + `, or skip the tests with "dona rollout promote"`},
		actions: []*action{in.abort(), in.report(in.canary())},
	}
}

// regressions names the tests that have caused a rollback and are not accepted, and quotes the first failure.
func (in *Input) regressions() []*evidence {
	c := in.testsCheck()
	if c.GetVerdict() != donav1.Verdict_VERDICT_BREACH {
		return nil
	}
	open := slices.DeleteFunc(slices.Clone(in.Status.Differences), func(name string) bool { return !classify.IsOwnOf(c.Name, name) })
	if len(open) == 0 {
		return nil
	}
	first, quotes := open[0], []*evidence(nil)
	if quoted := classify.Own(c.Name, in.Status.Tests.GetMessageTest()); slices.Contains(open, quoted) {
		first, quotes = quoted, in.testMessage("Message")
	}
	label, names := "Regressed", classify.Unescaped(first)
	if slices.Contains(in.Status.Tests.GetUnmatched(), names) {
		label = "Failed"
	}
	if len(open) > 1 {
		names += ", and " + count(len(open)-1, "other")
	}
	return append([]*evidence{{Label: label, Text: line.Of(names, maxBytes)}}, quotes...)
}

func (in *Input) testMessage(label string) []*evidence {
	if in.TestMessage == "" {
		return nil
	}
	message := strings.Join(strings.Fields(in.TestMessage), " ")
	return []*evidence{{Label: label, Text: firstWords(line.Of(message, maxBytes), maxMessageWords)}}
}

// passedTests has the counts of tests that have let the release continue.
func (in *Input) passedTests() []*evidence {
	c := in.testsCheck()
	tests := in.Status.GetTests()
	compared := tests.GetPassed()+tests.GetRegressionCount()+tests.GetUnmatchedCount() > 0
	if c.GetVerdict() != donav1.Verdict_VERDICT_PASS || !compared {
		return nil
	}
	return []*evidence{{Label: checkLabel(c), Text: c.Detail}}
}
