package releasetests_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/evidence/releasetests"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// runOf reads cases such as "a+ b- c~ d!", which pass, fail, are skipped and have an error. "a@x.js:why-"
// has a file and a message. The command exits 1, unless the text starts with "0 ".
func runOf(text string) releasetests.Run {
	outcomes := map[byte]donav1.TestCase_Outcome{'+': donav1.TestCase_OUTCOME_PASSED, '-': donav1.TestCase_OUTCOME_FAILED, '~': donav1.TestCase_OUTCOME_SKIPPED, '!': donav1.TestCase_OUTCOME_FAILED}
	run := releasetests.Run{Requests: 1, ExitCode: 1, Message: "output"}
	switch text {
	case "crash":
		return releasetests.Run{Problem: donav1.TestRun_PROBLEM_NO_REPORT, Message: "boom"}
	case "idle":
		text, run.Requests = "a+", 0
	}
	if cases, isClean := strings.CutPrefix(text, "0 "); isClean {
		text, run.ExitCode = cases, 0
	}
	for word := range strings.FieldsSeq(text) {
		name, mark := word[:len(word)-1], word[len(word)-1]
		name, message, hasMessage := strings.Cut(name, ":")
		name, file, _ := strings.Cut(name, "@")
		if !hasMessage {
			message = name + " failed"
		}
		run.Cases = append(run.Cases, releasetests.Case{Suite: "S", Name: name, File: file, Outcome: outcomes[mark], IsError: mark == '!', Message: message})
	}
	return run
}

// collect fails unless exactly these runs are requested.
func collect(t *testing.T, runs ...releasetests.Run) *donav1.TestResults {
	t.Helper()
	var done int
	results, err := releasetests.Collect(func(version releasetests.Version) (releasetests.Run, error) {
		if done == len(runs) || int(version) != done%2 {
			return releasetests.Run{}, errors.New("an unexpected run")
		}
		done++
		return runs[done-1], nil
	})
	if err != nil || done != len(runs) {
		t.Fatalf("after %d runs: %v", done, err)
	}
	if err := releasetests.Validate(results); err != nil {
		t.Fatal(err)
	}
	return results
}

func TestVerdicts(t *testing.T) {
	const doubt = "1 may hide a regression until it has a name of its own (S > a #2 in any order) []"
	const spoiled = "BREACH 1 test passed on v1 until v2 had run, and never on v2 (put {run} into the names of the tests' data) [S > b]"
	const command = "BREACH the test command exits 0 on v1 and fails on v2"
	const unexplained = "The command fails only on the new version, and no test in its report explains that. Look for a failure in a teardown, or in a test with subtests. The output ends with:\noutput"
	const changing = "The test has another name in each run. The output ends with:\noutput"
	for _, c := range []struct{ name, runs, want, message string }{
		{"healthy", "a+ b-|a+ b-", "PASS 1 test passes on v1 and v2; 1 fails on both []", ""},
		{"a new feature", "a+ b-|a+ b+ c+", "PASS 1 test passes on v1 and v2 []", ""},
		{"absent, skipped and failed", "a+ b+ c+|b~ c-|a+ b+ c+|b~ c-", "BREACH 3 tests in 1 suite pass on v1 and not on v2, where 1 is absent from the report and 1 is skipped [S > a S > b S > c]", "c failed"},
		{"flaky on the new version", "a+ b+|a+ b-|a+ b+|a+ b+", "PASS 1 test passes on v1 and v2; 1 is flaky []", ""},
		{"the new version spoils the data", "a+ b+|a+ b-|a+ b-|a+ b-", spoiled, "b failed"},
		{"it spoils that of the only test", "b+|b-|b-|b-", spoiled, "b failed"},
		{"a failure that the report omits", "0 a+|a+|0 a+|a+", command + " [(the test command)]", unexplained},
		{"the same with spoiled data", "0 a+|a+|a+|a+", command, unexplained},
		{"the same beside a flaky test", "0 a+ b+|a+ b-|0 a+ b+|a+ b+", command + "; 1 is flaky", unexplained},
		{"a flaky command", "0 a+|a+|0 a+|0 a+", "PASS 1 test passes on v1 and v2 []", ""},
		{"a test explains the exit code", "0 a+|a-|0 a+|a-", "BREACH 1 test passes on v1 and not on v2 [S > a]", "a failed"},
		{"a skip does not", "0 a+ b+|a+ b~|0 a+ b+|a+ b~", "BREACH 1 test passes on v1 and not on v2, where 1 is skipped; the test command exits 0", "The test is skipped on the new version. The output ends with:\noutput"},
		{"an error on the old version", "a+ b!|a+ b-|a+ b!|a+ b-", "BREACH 1 test fails on v2 and had an error or did not run on v1 (S > b) [S > b]", "b failed"},
		{"an error on the new version only", "a+ b-|a+ b!", "PASS 1 test passes on v1 and v2; 1 fails on both []", ""},
		{"a new test is flaky", "a+|a+ b-|a+|a+ b+", "PASS 1 test passes on v1 and v2; 1 is flaky []", ""},
		{"skipped on both", "a+ b~ c~|a+ b~ c~", "PASS 1 test passes on v1 and v2; 2 are skipped on both []", ""},
		{"a changing name regresses", "a+ p+ q-|a+ r- s-|a+ t- u+|a+ v- w-", "BREACH 1 test passes on v1 and not on v2; 1 fails on both [S > (a test whose name changes)]", changing},
		{"a changing name fails on both", "a+ p-|a+ q-|a+ r-|a+ s-", "PASS 1 test passes on v1 and v2; 1 fails on both []", ""},
		{"the number of changing names varies", "a+ p+ q+|a+ r+|a+ s+ t+|a+ u+", "PASS 2 tests pass on v1 and v2 []", ""},
		{"a name from data that has gone", "a+ p+|a+ q+|a+ q+|a+ q+", "PASS 1 test passes on v1 and v2 []", ""},
		{"a skip and a failure change places", "b+ a~ a-|a- a~ b+", "PASS 1 test passes on v1 and v2; 1 fails on both; 1 is skipped on both []", ""},
		{"absent", "a+ b+|a+|a+ b+|a+", "BREACH 1 test passes on v1 and not on v2, where 1 is absent from the report [S > b]", "The test is absent from the new version's report. The output ends with:\noutput"},
		{"skipped", "a+|a~|a+|a~", "BREACH", "The test is skipped on the new version. The output ends with:\noutput"},
		{"no message", "a+|a:-|a+|a:-", "BREACH", "The test fails without a message. The output ends with:\noutput"},
		{"the old run stops early", "a+ b- d~|a+ b+ c- d-|a+ b- d~|a+ b+ c- d-", "BREACH 2 tests fail on v2 and did not run on v1 (S > d, S > c) [S > d S > c]", "d failed"},
		{"a name in two files", "a@1/x+ a@1/y-|a@2/y+ a@2/x-|a@3/x+ a@3/y-|a@4/x- a@4/y+", "BREACH 1 test passes on v1 and not on v2 [S > a (x)]", "a failed"},
		{"one of two files is absent", "a@p/x+ a@q/x+|a@q/x+|a@p/x+ a@q/x+|a@q/x+", "BREACH 1 test passes on v1 and not on v2, where 1 is absent from the report [S > a (p/x)]", "The test is absent from the new version's report. The output ends with:\noutput"},
		{"a name twice, with opposite results", "a+ a:x-|a:y- a+|a+ a:x-|a:y- a+", "BREACH 1 test passes on v1 and not on v2 [S > a]", "y"},
		{"a name twice, and one always fails", "a:x- a+|a:x- a:y-|a:x- a+|a:x- a:y-", "BREACH 1 test passes on v1 and not on v2; 1 fails on both [S > a #2]", "y"},
		{"the same in a varying order", "b+ a:x- a+|a:x- a:y- b+|b+ a+ a:x-|b+ a:x- a:y-", "BREACH 1 test passes on v1 and not on v2; ", "y"},
		{"a failure moves", "a+ a-|a- a+", "PASS 1 test passes on v1 and v2; " + doubt, ""},
		{"the suite is shuffled", "b+ a+ a:x-|a:y- a+ b+", "PASS 2 tests pass on v1 and v2; " + doubt, ""},
		{"the order varies on one version", "a+ a:w-|a:x- a+|a:y- a+|a:z- a+", "PASS 1 test passes on v1 and v2; " + doubt, ""},
		{"one of two with a name", "a+ a+|a- a+|a+ a+|a+ a-", "BREACH 1 test passes on v1 and not on v2 [S > a #2]", "a failed"},
		{"random names", "a+|b+|c+|d+", "PASS 1 test passes on v1 and v2 []", ""},
		{"only flaky tests", "a+|a-|a+|a+", "MISSING no test gave the same result twice, so nothing was compared []", ""},
		{"no pass on the old version", "a-", "MISSING no test passed on v1", "output"},
		{"a crash on the new version", "a+|crash", "MISSING the test command wrote no report for v2", "boom"},
		{"another target", "idle", "MISSING the test command sent no request to v1", "output"},
	} {
		t.Run(c.name, func(t *testing.T) {
			var runs []releasetests.Run
			for text := range strings.SplitSeq(c.runs, "|") {
				runs = append(runs, runOf(text))
			}
			results := collect(t, runs...)
			e := releasetests.Evaluate(results, "v1", "v2")
			got := fmt.Sprint(e.Verdict, " ", e.Detail, " ", releasetests.Names(e.Stopping()))
			if !strings.HasPrefix(got, "VERDICT_"+c.want) || results.Message != c.message {
				t.Errorf("got %s, with the message %q", got, results.Message)
			}
		})
	}
}

func TestWithoutOutputAFailureIsQuoted(t *testing.T) {
	run := runOf("a-")
	run.Message = ""
	if got := collect(t, run).Message; got != "a failed" {
		t.Errorf("got %q", got)
	}
}

func TestTheFirstReasonForASkipIsOneShortLine(t *testing.T) {
	run := runOf("a+ b:~ c~")
	run.Cases[2].Message = "no\ntoken " + strings.Repeat("é", 500)
	summary := releasetests.Summarize(collect(t, run, run))
	if summary.SkippedCount != 2 || !strings.HasPrefix(summary.SkipReason, "no token éé") {
		t.Errorf("got %v", summary)
	}
}

func TestTextsAreCleanedAndBounded(t *testing.T) {
	long := "\x1b[31m\xff\n" + strings.Repeat("é ", 3000)
	run := func(outcome donav1.TestCase_Outcome) releasetests.Run {
		return releasetests.Run{Requests: 1, Cases: []releasetests.Case{
			{Suite: long, Name: long + "1", Outcome: outcome, Message: long},
			{Suite: long, Name: long + "2", Outcome: outcome},
			{Outcome: outcome},
		}}
	}
	passes, fails := run(donav1.TestCase_OUTCOME_PASSED), run(donav1.TestCase_OUTCOME_FAILED)
	results := collect(t, passes, fails, passes, fails)
	if len(results.Tests) != 3 || !strings.HasPrefix(results.Message, "[31m") {
		t.Errorf("got %v", results)
	}
	results.Message = "\x1b[2J"
	if releasetests.Validate(results) == nil {
		t.Error("a control character is valid")
	}
}

func TestTooManyTestsAreAProblem(t *testing.T) {
	for count, name := range map[int]string{releasetests.MaxTests + 1: "t", releasetests.MaxTests: strings.Repeat("t", 140)} {
		run := releasetests.Run{Requests: 1}
		for n := range count {
			run.Cases = append(run.Cases, releasetests.Case{Name: fmt.Sprint(name, n), Outcome: donav1.TestCase_OUTCOME_PASSED})
		}
		if got := collect(t, run).Runs[0].Problem; got != donav1.TestRun_PROBLEM_TOO_LARGE {
			t.Errorf("%d tests: got %v", count, got)
		}
	}
}
