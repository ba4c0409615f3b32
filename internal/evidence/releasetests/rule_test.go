package releasetests_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/evidence/releasetests"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A history has one letter for each run, on stable and the canary in turn: the test has Passed or Failed,
// had an Error, or was Skipped or Absent. The first row that matches is its list.
var rule = []struct{ history, list string }{
	{`P+`, "passed"},
	{`.P.F|.F.P`, "flaky"},
	{`.PP[SA]|P[SA].P`, "flaky"},
	{`.P.*|...P`, ""},
	{`.AAA`, ""},
	{`P.*`, "regressed"},
	{`F(F.*|..F)`, "failing"},
	{`.(F.*|..F)`, "unmatched"},
	{`[SA]+`, "skipped"},
	{`.*`, ""},
}

func wantedList(history string) string {
	history = history[:1] + strings.ReplaceAll(history[1:], "E", "F") // only the first run's error matters
	for _, row := range rule {
		if regexp.MustCompile("^(" + row.history + ")$").MatchString(history) {
			return row.list
		}
	}
	panic(history)
}

// listOf expects one other test, which passes.
func listOf(e releasetests.Evaluation) (list string) {
	for name, count := range map[string]int{
		"passed": e.Passed - 1, "regressed": len(e.Regressions), "unmatched": len(e.Unmatched),
		"failing": len(e.Failing), "flaky": len(e.Flaky), "skipped": len(e.Skipped), "ambiguous": len(e.Ambiguous),
	} {
		list += strings.Repeat(name, max(0, count))
	}
	return list
}

func stops(list string) bool { return list == "regressed" || list == "unmatched" }

func histories(letters string, runs int) (all []string) {
	if runs == 0 {
		return []string{""}
	}
	for _, start := range histories(letters, runs-1) {
		for _, letter := range letters {
			all = append(all, start+string(letter))
		}
	}
	return all
}

// evaluate lets Collect choose the runs, and returns those that it made.
func evaluate(t *testing.T, history string, run func(letter byte) releasetests.Run) (e releasetests.Evaluation, made string) {
	results, err := releasetests.Collect(func(releasetests.Version) (releasetests.Run, error) {
		made = history[:len(made)+1]
		return run(made[len(made)-1]), nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return releasetests.Evaluate(results, "v1", "v2"), made
}

func expect(t *testing.T, history string, e releasetests.Evaluation, list string) {
	t.Helper()
	verdict := donav1.Verdict_VERDICT_PASS
	if stops(list) {
		verdict = donav1.Verdict_VERDICT_BREACH
	}
	if got := listOf(e); got != list || e.Verdict != verdict {
		t.Errorf("%s: got %v and the list %q, want %q: %s", history, e.Verdict, got, list, e.Detail)
	}
}

func TestEveryHistoryOfATest(t *testing.T) {
	cases := map[byte]string{'P': "t+", 'F': "t-", 'E': "t!", 'S': "t~", 'A': ""}
	for _, history := range histories("PFESA", 4) {
		if strings.HasPrefix(history, "AA") {
			continue // the first round does not know the test
		}
		e, made := evaluate(t, history, func(letter byte) releasetests.Run { return runOf("up+ " + cases[letter]) })
		expect(t, made, e, wantedList(made))
		if isRepeated := len(made) == 4; isRepeated != stops(wantedList(history[:2])) {
			t.Errorf("%s: the runs were %s", history, made)
		}
		onCanary := strings.ReplaceAll(made[1:2]+made[len(made)-1:], "E", "F")
		if onCanary == "FF" && made[0] != 'F' && e.Verdict != donav1.Verdict_VERDICT_BREACH {
			t.Errorf("%s: a failure that stable does not share passes", made)
		}
		if len(e.Flaky) > 0 && !strings.Contains(onCanary, "P") {
			t.Errorf("%s: a test that never passed on the canary is flaky", made)
		}
	}
}

func TestEveryHistoryOfTheExitCode(t *testing.T) {
	runs := map[byte]string{'P': "0 up+", 'F': "up+"}
	for _, history := range histories("PF", 4) {
		e, made := evaluate(t, history, func(letter byte) releasetests.Run { return runOf(runs[letter]) })
		list := ""
		if history == "PFPF" || history == "PFFF" {
			list = "regressed"
		}
		expect(t, made, e, list)
	}
}

// An instance of the previous release reports an error as a failure. It makes a second round only if some
// test has passed on stable and not on the canary, and ends it after stable if no test passes there.
func TestEveryReportOfThePreviousRelease(t *testing.T) {
	outcomes := map[rune]donav1.TestCase_Outcome{
		'P': donav1.TestCase_OUTCOME_PASSED, 'F': donav1.TestCase_OUTCOME_FAILED, 'S': donav1.TestCase_OUTCOME_SKIPPED,
	}
	report := func(exitCodes []int32, tests ...string) releasetests.Evaluation {
		results := &donav1.TestResults{}
		for _, code := range exitCodes {
			results.Runs = append(results.Runs, &donav1.TestRun{Requests: 1, ExitCode: code})
		}
		for i, history := range tests {
			test := &donav1.TestCase{Name: fmt.Sprint("t", i)}
			for _, letter := range history {
				test.Outcomes = append(test.Outcomes, outcomes[letter])
			}
			results.Tests = append(results.Tests, test)
		}
		return releasetests.Evaluate(results, "v1", "v2")
	}
	for runs := 2; runs <= releasetests.MaxRuns; runs++ {
		for _, history := range histories("PFSA", runs) {
			expect(t, history, report(make([]int32, runs), strings.Repeat("P", runs), history), wantedList(history))
		}
	}
	expect(t, "an exit code in one round", report([]int32{0, 1}, "PP"), "regressed")
	expect(t, "the only test is spoiled", report([]int32{0, 1, 1}, "PFF"), "regressed")
}
