package releasetests

import (
	"fmt"
	"slices"
	"strings"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	absent  = donav1.TestCase_OUTCOME_UNSPECIFIED
	passed  = donav1.TestCase_OUTCOME_PASSED
	failed  = donav1.TestCase_OUTCOME_FAILED
	skipped = donav1.TestCase_OUTCOME_SKIPPED

	// maxListed limits each list of a summary.
	maxListed = 100
)

// An Evaluation is the verdict on some results. With MISSING, it has only a Detail.
type Evaluation struct {
	Verdict donav1.Verdict
	// Detail is one line, such as "28 tests in 3 suites pass on v2 and not on v3; 2 fail on both". It
	// names only tests that were not compared, and never has the message.
	Detail string

	Passed      int                // on both versions, in every run
	Regressions []*donav1.TestCase // they pass on the old version and not on the new one, in both rounds
	Failing     []*donav1.TestCase // they fail in every run
	Flaky       []*donav1.TestCase // they regress in only one round

	// A regression may hide in these.
	Unmatched []*donav1.TestCase // they fail on the new version, and did not run on the old one
	Ambiguous []*donav1.TestCase // they do not pass, and cannot be told from a test that does
}

// Evaluate decides on results, which may be nil or invalid. A test that fails, is skipped or is
// absent has not passed. Exit codes decide nothing. The versions' names are only for Detail.
func Evaluate(results *donav1.TestResults, oldName, newName string) Evaluation {
	missing := func(detail string) Evaluation {
		return Evaluation{Verdict: donav1.Verdict_VERDICT_MISSING, Detail: detail}
	}
	if results == nil {
		return missing("no endpoint of " + newName + " has reported test results")
	}
	if err := Validate(results); err != nil {
		return missing("the test results are invalid: " + err.Error())
	}
	if reason := obstacle(results, oldName, newName); reason != "" {
		return missing(reason)
	}
	if needsRun(results) {
		return missing("the tests were not run often enough to compare the versions")
	}
	e := Evaluation{Verdict: donav1.Verdict_VERDICT_PASS}
	for _, test := range results.Tests {
		switch rounds := regressedRounds(test); {
		case rounds == MaxRuns/2:
			e.Verdict = donav1.Verdict_VERDICT_BREACH
			e.Regressions = append(e.Regressions, test)
		case rounds > 0:
			e.Flaky = append(e.Flaky, test)
		case always(test, passed):
			e.Passed++
		case strings.HasSuffix(test.Name, unorderedSuffix) && !slices.Contains(test.Outcomes, passed):
			e.Ambiguous = append(e.Ambiguous, test)
		case slices.Contains(test.Outcomes, failed) && !ranOnOld(test):
			e.Unmatched = append(e.Unmatched, test)
		case always(test, failed):
			e.Failing = append(e.Failing, test)
		}
	}
	if e.Passed == 0 && len(e.Regressions) == 0 {
		return missing("no test gave the same result twice, so nothing was compared")
	}
	e.Detail = e.describe(oldName, newName)
	return e
}

// regressedRounds counts the rounds in which a test passed on the old version and not on the new one.
func regressedRounds(test *donav1.TestCase) (rounds int) {
	for i := 0; i+1 < len(test.Outcomes); i += 2 {
		if test.Outcomes[i] == passed && test.Outcomes[i+1] != passed {
			rounds++
		}
	}
	return rounds
}

func ranOnOld(test *donav1.TestCase) bool {
	for i := 0; i < len(test.Outcomes); i += 2 {
		if test.Outcomes[i] == passed || test.Outcomes[i] == failed {
			return true
		}
	}
	return false
}

func lastOutcome(test *donav1.TestCase) donav1.TestCase_Outcome {
	return test.Outcomes[len(test.Outcomes)-1]
}

// HasRun reports whether a regression was executed in the last run.
func HasRun(regression *donav1.TestCase) bool { return lastOutcome(regression) == failed }

// Reason is a sentence that explains a regression without a message.
func Reason(regression *donav1.TestCase) string {
	switch lastOutcome(regression) {
	case absent:
		return "The test is absent from the new version's report."
	case skipped:
		return "The test is skipped on the new version."
	}
	return "The test fails without a message."
}

func always(test *donav1.TestCase, outcome donav1.TestCase_Outcome) bool {
	return !slices.ContainsFunc(test.Outcomes, func(o donav1.TestCase_Outcome) bool { return o != outcome })
}

// needsRun reports whether a round is incomplete, or the first one has regressions to confirm.
func needsRun(results *donav1.TestResults) bool {
	regressed := func(test *donav1.TestCase) bool { return regressedRounds(test) > 0 }
	runs := len(results.Runs)
	return runs%2 == 1 || runs < MaxRuns && slices.ContainsFunc(results.Tests, regressed)
}

// obstacle returns why the runs so far allow no verdict, whatever follows, or "".
func obstacle(results *donav1.TestResults, oldName, newName string) string {
	for i, run := range results.Runs {
		version, name := Version(i%2), oldName
		if version == New {
			name = newName
		}
		hasPassed := func(test *donav1.TestCase) bool { return test.Outcomes[i] == passed }
		switch {
		case run.GetProblem() != donav1.TestRun_PROBLEM_UNSPECIFIED:
			return describeProblem(run, name)
		case version == Old && !slices.ContainsFunc(results.Tests, hasPassed):
			return fmt.Sprintf("no test passed on %s, so there is nothing to compare with", name)
		case run.GetRequests() == 0: // it has tested something else, or nothing
			return fmt.Sprintf("the test command sent no request to %s; it must use {url}", name)
		}
	}
	return ""
}

func describeProblem(run *donav1.TestRun, version string) string {
	switch run.Problem {
	case donav1.TestRun_PROBLEM_NOT_STARTED:
		return "the test command could not be started"
	case donav1.TestRun_PROBLEM_TIMEOUT:
		return fmt.Sprintf("the tests of %s did not finish within their time limit", version)
	case donav1.TestRun_PROBLEM_NO_REPORT:
		return fmt.Sprintf("the test command wrote no report for %s (exit code %d); it must write JUnit XML to {report}", version, run.ExitCode)
	case donav1.TestRun_PROBLEM_INVALID_REPORT:
		return fmt.Sprintf("the test report for %s is not JUnit XML", version)
	case donav1.TestRun_PROBLEM_TOO_LARGE:
		return fmt.Sprintf("the test report for %s is too large; the limits are %d tests and 1 MiB of names", version, MaxTests)
	case donav1.TestRun_PROBLEM_UNREACHABLE:
		return "the tests could not reach " + version
	}
	return fmt.Sprintf("the tests of %s have no results", version)
}

func (e Evaluation) describe(oldName, newName string) string {
	text := fmt.Sprintf("%s on %s and %s", count(e.Passed, "test passes", "tests pass"), oldName, newName)
	if n := len(e.Regressions); n > 0 {
		subject := count(n, "test passes", "tests pass")
		if suites := len(Suites(e.Regressions)); n > 1 && suites > 0 {
			subject = fmt.Sprintf("%d tests in %s pass", n, count(suites, "suite", "suites"))
		}
		text = fmt.Sprintf("%s on %s and not on %s", subject, oldName, newName) + describeNotRun(e.Regressions)
	}
	if n := len(e.Failing); n > 0 {
		text += "; " + count(n, "fails", "fail") + " on both"
	}
	if n := len(e.Flaky); n > 0 {
		text += "; " + count(n, "is", "are") + " flaky"
	}
	if n := len(e.Unmatched); n > 0 {
		text += fmt.Sprintf("; %s on %s and did not run on %s (%s)", count(n, "fails", "fail"), newName, oldName, examples(e.Unmatched))
	}
	if n := len(e.Ambiguous); n > 0 {
		const one, many = "may hide a regression until it has a name of its own", "may hide a regression until they have names of their own"
		text += fmt.Sprintf("; %s (%s)", count(n, one, many), examples(e.Ambiguous))
	}
	return text
}

func describeNotRun(regressions []*donav1.TestCase) string {
	counts := map[donav1.TestCase_Outcome]int{}
	for _, test := range regressions {
		counts[lastOutcome(test)]++
	}
	var parts []string
	if n := counts[absent]; n > 0 {
		parts = append(parts, count(n, "is", "are")+" absent from the report")
	}
	if n := counts[skipped]; n > 0 {
		parts = append(parts, count(n, "is", "are")+" skipped")
	}
	if len(parts) == 0 {
		return ""
	}
	return ", where " + strings.Join(parts, " and ")
}

// examples names the first test, and as many more as keep a detail short.
func examples(tests []*donav1.TestCase) string {
	const budget = 100
	text := Name(tests[0])
	for i, name := range Names(tests[1:]) {
		if len(text)+len(name) > budget {
			return fmt.Sprintf("%s, and %d more", text, len(tests)-1-i)
		}
		text += ", " + name
	}
	return text
}

func count(n int, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprintf("%d %s", n, many)
}

// Suites returns the distinct suites of some tests, in their order.
func Suites(tests []*donav1.TestCase) (suites []string) {
	seen := map[string]bool{"": true}
	for _, test := range tests {
		if !seen[test.Suite] {
			seen[test.Suite] = true
			suites = append(suites, test.Suite)
		}
	}
	return suites
}

// Summarize returns what people are shown of results.
func Summarize(results *donav1.TestResults) *donav1.TestSummary {
	e := Evaluate(results, "", "")
	first := func(tests []*donav1.TestCase) []string { return Names(tests[:min(len(tests), maxListed)]) }
	return &donav1.TestSummary{
		Passed:          uint32(e.Passed),
		RegressionCount: uint32(len(e.Regressions)), Regressions: first(e.Regressions),
		FailingCount: uint32(len(e.Failing)), Failing: first(e.Failing),
		FlakyCount: uint32(len(e.Flaky)), Flaky: first(e.Flaky),
		UnmatchedCount: uint32(len(e.Unmatched)), Unmatched: first(e.Unmatched),
		AmbiguousCount: uint32(len(e.Ambiguous)), Ambiguous: first(e.Ambiguous),
		Message: results.GetMessage(), MessageTest: results.GetMessageTest(),
	}
}
