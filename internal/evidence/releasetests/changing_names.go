package releasetests

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// changingName stands for a test that has another name in each run, as with a random parameter.
const changingName = "(a test whose name changes)"

// loners are the tests of one suite whose names occur in only one run, by that run.
type loners [MaxRuns][]*donav1.TestCase

// joinChangingNames returns the tests with one row for each whose name changes, so that it can be
// compared and accepted. That requires both rounds, since a name may also depend on the version.
func joinChangingNames(results *donav1.TestResults) (tests []*donav1.TestCase) {
	if len(results.Runs) < MaxRuns {
		return results.Tests
	}
	isLasting := lastingSuites(results.Tests)
	bySuite := map[string]loners{}
	for _, test := range results.Tests {
		runs := runsOf(test)
		if len(runs) != 1 {
			tests = append(tests, test)
			continue
		}
		suite := ""
		if isLasting[test.Suite] {
			suite = test.Suite
		}
		l := bySuite[suite]
		l[runs[0]] = append(l[runs[0]], test)
		bySuite[suite] = l
	}
	for _, suite := range slices.Sorted(maps.Keys(bySuite)) {
		tests = append(tests, bySuite[suite].join(suite)...)
	}
	return tests
}

func runsOf(test *donav1.TestCase) (runs []int) {
	for run, outcome := range test.Outcomes {
		if outcome != absent {
			runs = append(runs, run)
		}
	}
	return runs
}

// lastingSuites returns the suites whose own names occur in several runs.
func lastingSuites(tests []*donav1.TestCase) map[string]bool {
	isLasting, seenIn := map[string]bool{}, map[string]int{}
	for _, test := range tests {
		for _, run := range runsOf(test) {
			if earlier, isKnown := seenIn[test.Suite]; isKnown && earlier != run {
				isLasting[test.Suite] = true
			}
			seenIn[test.Suite] = run
		}
	}
	return isLasting
}

// join gives the passes of each run the first rows, so that a row regresses if fewer tests pass. If a run
// on the new version has no loner, another run has only got further, and the tests keep their names.
func (l loners) join(suite string) (rows []*donav1.TestCase) {
	if len(l[New]) == 0 || len(l[New+2]) == 0 {
		return slices.Concat(l[:]...)
	}
	for run, tests := range l {
		slices.SortStableFunc(tests, func(a, b *donav1.TestCase) int { return cmp.Compare(a.Outcomes[run], b.Outcomes[run]) })
		for i, test := range tests {
			if i == len(rows) {
				rows = append(rows, changingRow(suite, i))
			}
			rows[i].Outcomes[run] = test.Outcomes[run]
			rows[i].ErrorInFirstRun = rows[i].ErrorInFirstRun || test.ErrorInFirstRun
		}
	}
	// The number of such tests may follow the live data, so an absence is no evidence.
	return slices.DeleteFunc(rows, func(row *donav1.TestCase) bool { return slices.Contains(row.Outcomes, absent) && !failsOnNew(row) })
}

func changingRow(suite string, index int) *donav1.TestCase {
	row := &donav1.TestCase{Suite: suite, Name: changingName, Outcomes: make([]donav1.TestCase_Outcome, MaxRuns)}
	if index > 0 {
		row.Name += fmt.Sprintf(" #%d", index+1)
	}
	return row
}
