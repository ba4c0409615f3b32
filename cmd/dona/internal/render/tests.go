package render

import (
	"fmt"
	"slices"
	"strings"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// testsTable lists the release's own tests that did not pass everywhere.
func testsTable(st *donav1.RolloutStatus, quote func(string) string) *table {
	t, tests := &table{}, st.GetTests()
	t.add("Result", "Test")
	add := func(result string, names []string, total uint32) {
		for _, name := range names {
			if slices.Contains(tests.Accepted, name) {
				t.add("accepted", quote(name))
			} else {
				t.add(result, quote(name))
			}
		}
		if more := int(total) - len(names); more > 0 {
			t.add(result, fmt.Sprintf("and %d more", more))
		}
	}
	add("regressed", tests.GetRegressions(), tests.GetRegressionCount())
	add("fails, and did not run on stable", tests.GetUnmatched(), tests.GetUnmatchedCount())
	add("fails on both", tests.GetFailing(), tests.GetFailingCount())
	add("flaky", tests.GetFlaky(), tests.GetFlakyCount())
	add("skipped", tests.GetSkipped(), tests.GetSkippedCount())
	if tests.GetSkipReason() != "" {
		t.add("first reason to skip", quote(tests.SkipReason))
	}
	return t
}

// testMessage returns the one message of the release's own tests, with its heading. Its lines are
// indented, so that none can pass for a line of the report, or end a Markdown code block.
func testMessage(st *donav1.RolloutStatus, quote func(string) string) []string {
	tests := st.GetTests()
	if tests.GetMessage() == "" {
		return nil
	}
	heading := "Output of the tests:"
	if tests.MessageTest != "" {
		heading = "First failure, in " + quote(tests.MessageTest) + ":"
	}
	lines := []string{"", heading, ""}
	for line := range strings.SplitSeq(tests.Message, "\n") {
		lines = append(lines, "    "+Clean(line))
	}
	return lines
}
