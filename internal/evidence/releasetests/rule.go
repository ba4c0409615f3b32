package releasetests

import (
	"slices"
	"strings"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	absent  = donav1.TestCase_OUTCOME_UNSPECIFIED
	passed  = donav1.TestCase_OUTCOME_PASSED
	failed  = donav1.TestCase_OUTCOME_FAILED
	skipped = donav1.TestCase_OUTCOME_SKIPPED
)

// commandName is the name under which the command's exit code is shown and accepted.
const commandName = "(the test command)"

// A kind is the list of an Evaluation that a test belongs to. The test of a new feature is unlisted.
type kind int

const (
	unlisted kind = iota
	passing
	regressed // stops the release
	unmatched // stops the release
	failing
	flaky
	neverRun
	ambiguous
)

// kindOf is the rule for one test, with the outcomes of at least two runs. Only the old version's first
// run can excuse a failure, because the new version may have spoiled the data of its second.
func kindOf(test *donav1.TestCase) kind {
	first, onNew := test.Outcomes[0], outcomesOn(New, test)
	passes, fails := slices.Contains(onNew, passed), slices.Contains(onNew, failed)
	isExcused := first == failed && !test.ErrorInFirstRun
	// A name that only the first of four runs has came from data that has changed since.
	isGone := len(test.Outcomes) == MaxRuns && only(test.Outcomes[1:], absent)
	switch {
	case only(test.Outcomes, passed):
		return passing
	case passes && (fails || regressesInARound(test)):
		return flaky
	case passes, isGone:
		return unlisted
	case first == passed:
		return regressed
	case fails && !isExcused:
		return unmatched
	case strings.HasSuffix(test.Name, unorderedSuffix):
		return ambiguous
	case fails:
		return failing
	case only(test.Outcomes, skipped, absent):
		return neverRun
	}
	return unlisted
}

// commandOf returns the command as a test that passes if it exits 0. Runners omit some failures from
// their reports, such as that of a teardown.
func commandOf(runs []*donav1.TestRun) *donav1.TestCase {
	command := &donav1.TestCase{Name: commandName}
	for _, run := range runs {
		outcome := passed
		if run.GetExitCode() != 0 {
			outcome = failed
		}
		command.Outcomes = append(command.Outcomes, outcome)
	}
	return command
}

func isCommand(test *donav1.TestCase) bool { return Name(test) == commandName }

func outcomesOn(version Version, test *donav1.TestCase) (outcomes []donav1.TestCase_Outcome) {
	for i := int(version); i < len(test.Outcomes); i += 2 {
		outcomes = append(outcomes, test.Outcomes[i])
	}
	return outcomes
}

func only(outcomes []donav1.TestCase_Outcome, allowed ...donav1.TestCase_Outcome) bool {
	return !slices.ContainsFunc(outcomes, func(o donav1.TestCase_Outcome) bool { return !slices.Contains(allowed, o) })
}

func regressesInARound(test *donav1.TestCase) bool {
	onOld := outcomesOn(Old, test)
	for round, outcome := range outcomesOn(New, test) {
		if onOld[round] == passed && outcome != passed {
			return true
		}
	}
	return false
}

func failsOnNew(test *donav1.TestCase) bool { return slices.Contains(outcomesOn(New, test), failed) }

func lastOnNew(test *donav1.TestCase) donav1.TestCase_Outcome {
	onNew := outcomesOn(New, test)
	return onNew[len(onNew)-1]
}

// isSpoiled reports whether a test passed on the old version only until the new one had run.
func isSpoiled(test *donav1.TestCase) bool {
	return test.Outcomes[0] == passed && !only(outcomesOn(Old, test), passed)
}
