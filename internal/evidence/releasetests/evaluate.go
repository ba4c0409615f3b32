package releasetests

import (
	"fmt"
	"slices"
	"strings"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// maxListed limits each list of a summary.
const maxListed = 100

// An Evaluation is the verdict on some results. With MISSING, it has only a Detail.
type Evaluation struct {
	Verdict donav1.Verdict
	// Detail is one line, such as "28 tests in 3 suites pass on v2 and not on v3; 2 fail on both". It
	// names only tests that were not compared, and never has the message.
	Detail string

	// These never pass on the new version, and stop the release.
	Regressions []*donav1.TestCase // they pass in the old version's first run; one may be the command itself
	Unmatched   []*donav1.TestCase // they fail, and were absent, skipped or had an error in that run

	Passed    int                // on both versions, in every run
	Failing   []*donav1.TestCase // they never pass on the new version, and fail in that run too
	Flaky     []*donav1.TestCase // they pass in one of two runs on the new version
	Skipped   []*donav1.TestCase // no run has executed them
	Ambiguous []*donav1.TestCase // they do not pass, and cannot be told from a test that does
}

// Stopping returns the tests that stop the release unless they are accepted.
func (e Evaluation) Stopping() []*donav1.TestCase { return slices.Concat(e.Regressions, e.Unmatched) }

// Evaluate decides on results, which may be nil or invalid. It requires one round, and leaves it to the
// instance whether to make a second. The versions' names are only for Detail.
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
	if len(results.Runs) == 1 {
		return missing("the tests were not run often enough to compare the versions")
	}
	e := sortTests(results)
	switch {
	case len(e.Stopping()) > 0:
		e.Verdict = donav1.Verdict_VERDICT_BREACH
	case e.Passed > 0:
		e.Verdict = donav1.Verdict_VERDICT_PASS
	default:
		return missing("no test gave the same result twice, so nothing was compared")
	}
	e.Detail = e.describe(oldName, newName)
	return e
}

// sortTests returns the lists of an Evaluation. The command is a regression only if no stopping test
// explains its exit code, so that it is enough to accept that test.
func sortTests(results *donav1.TestResults) Evaluation {
	lists := map[kind][]*donav1.TestCase{}
	for _, test := range joinChangingNames(results) {
		k := kindOf(test)
		lists[k] = append(lists[k], test)
	}
	e := Evaluation{
		Regressions: lists[regressed], Unmatched: lists[unmatched], Passed: len(lists[passing]),
		Failing: lists[failing], Flaky: lists[flaky], Skipped: lists[neverRun], Ambiguous: lists[ambiguous],
	}
	command := commandOf(results.Runs)
	if kindOf(command) == regressed && !slices.ContainsFunc(e.Stopping(), failsOnNew) {
		e.Regressions = append(e.Regressions, command)
	}
	return e
}

// Reason is a sentence that explains why a test stops the release, or "" if it is an ordinary regression
// that its message explains.
func Reason(test *donav1.TestCase) string {
	switch {
	case isCommand(test):
		return "The command fails only on the new version, and no test in its report explains that. Look for a failure in a teardown, or in a test with subtests."
	case strings.HasPrefix(test.Name, changingName):
		return "The test has another name in each run."
	case test.ErrorInFirstRun:
		return "The test had an error on the old version, so it compared nothing there."
	case test.Outcomes[0] != passed:
		return "The test did not run on the old version."
	case lastOnNew(test) == absent:
		return "The test is absent from the new version's report."
	case lastOnNew(test) == skipped:
		return "The test is skipped on the new version."
	case isSpoiled(test):
		return "The test passed on the old version until the new one had run."
	}
	return ""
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
		case i == 0 && !slices.ContainsFunc(results.Tests, hasPassed):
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
		const format = "the test report for %s is too large; the limits are %d MiB, %d tests, 1 MiB of names, %d nested elements and %d attributes of one"
		return fmt.Sprintf(format, version, MaxReportBytes>>20, MaxTests, MaxNesting, MaxAttributes)
	case donav1.TestRun_PROBLEM_UNREACHABLE:
		return "the tests could not reach " + version
	}
	return fmt.Sprintf("the tests of %s have no results", version)
}

func (e Evaluation) describe(oldName, newName string) string {
	text := fmt.Sprintf("%s on %s and %s", count(e.Passed, "test passes", "tests pass"), oldName, newName)
	if parts := e.describeStopping(oldName, newName); len(parts) > 0 {
		text = strings.Join(parts, "; ")
	}
	if n := len(e.Failing); n > 0 {
		text += "; " + count(n, "fails", "fail") + " on both"
	}
	if n := len(e.Flaky); n > 0 {
		text += "; " + count(n, "is", "are") + " flaky"
	}
	if n := len(e.Skipped); n > 0 {
		text += "; " + count(n, "is", "are") + " skipped on both"
	}
	if n := len(e.Ambiguous); n > 0 {
		const one, many = "may hide a regression until it has a name of its own", "may hide a regression until they have names of their own"
		text += fmt.Sprintf("; %s (%s)", count(n, one, many), examples(e.Ambiguous))
	}
	return text
}

func (e Evaluation) describeStopping(oldName, newName string) (parts []string) {
	tests := slices.DeleteFunc(slices.Clone(e.Regressions), isCommand)
	confirmed := slices.DeleteFunc(slices.Clone(tests), isSpoiled)
	if n := len(confirmed); n > 0 {
		subject := count(n, "test passes", "tests pass")
		if suites := len(Suites(confirmed)); n > 1 && suites > 0 {
			subject = fmt.Sprintf("%d tests in %s pass", n, count(suites, "suite", "suites"))
		}
		parts = append(parts, fmt.Sprintf("%s on %s and not on %s", subject, oldName, newName)+describeNotRun(confirmed))
	}
	if n := len(tests) - len(confirmed); n > 0 {
		const format = "%s on %s until %s had run, and never on %[3]s (put {run} into the names of the tests' data)"
		parts = append(parts, fmt.Sprintf(format, count(n, "test passed", "tests passed"), oldName, newName))
	}
	if len(tests) < len(e.Regressions) {
		parts = append(parts, fmt.Sprintf("the test command exits 0 on %s and fails on %s", oldName, newName))
	}
	if n := len(e.Unmatched); n > 0 {
		onOld := "did not run"
		if slices.ContainsFunc(e.Unmatched, (*donav1.TestCase).GetErrorInFirstRun) {
			onOld = "had an error or did not run"
		}
		const format = "%s on %s and %s on %s (%s)"
		parts = append(parts, fmt.Sprintf(format, count(n, "test fails", "tests fail"), newName, onOld, oldName, examples(e.Unmatched)))
	}
	return parts
}

func describeNotRun(regressions []*donav1.TestCase) string {
	counts := map[donav1.TestCase_Outcome]int{}
	for _, test := range regressions {
		counts[lastOnNew(test)]++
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
		SkippedCount: uint32(len(e.Skipped)), Skipped: first(e.Skipped), SkipReason: results.GetSkipReason(),
		Message: results.GetMessage(), MessageTest: results.GetMessageTest(),
	}
}
