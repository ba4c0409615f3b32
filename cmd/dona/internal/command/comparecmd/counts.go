package comparecmd

import (
	"slices"
	"strings"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/report"
)

// A tone is how much attention something requires. Its value is a class of the console's style sheet.
type tone string

const (
	bad     tone = "bad"
	warn    tone = "warn"
	info    tone = "info"
	good    tone = "good"
	neutral tone = "neutral"
)

// A count is the number of one kind of finding.
type count struct {
	n    int
	noun string
	tone tone
}

func (c count) String() string { return report.Plural(c.n, c.noun) }

func nonZero(counts ...count) []count {
	return slices.DeleteFunc(counts, func(c count) bool { return c.n == 0 })
}

// counts returns all findings, the worst first.
func (r *result) counts() []count {
	failures := nonZero(
		count{len(r.differencesOf(report.Broken)), "broken page", bad},
		count{len(r.differencesOf(report.Removed)), "lost page", bad},
	)
	return slices.Concat(r.Tests.counts(), failures, r.minorProblems(), r.changeCounts(), nonZero(count{len(r.found.Accepted), "accepted difference", neutral}))
}

// minorProblems counts the faults that do not fail a version.
func (r *result) minorProblems() []count {
	shown, logged := r.countErrors()
	return nonZero(
		count{r.Tests.uncompared(), "uncompared failing test", warn},
		count{len(r.DeadLinks), "dead link", warn},
		count{len(r.DeadAnchors), "dead anchor", warn},
		count{shown, "new error message", warn},
		count{logged, "new console error", warn},
	)
}

func (r *result) changeCounts() []count {
	return nonZero(
		count{r.countChangedPages(), "changed page", info},
		count{len(r.ChangedFiles), "changed file", info},
		count{len(r.Removed), "removed page", info},
		count{len(r.Added), "added page", info},
		count{len(r.Fixed), "fixed page", good},
	)
}

// enumerate returns a phrase such as "1 dead link, 2 changed pages and 1 added page".
func enumerate(counts []count) string {
	var parts []string
	for _, c := range counts {
		parts = append(parts, c.String())
	}
	if last := len(parts) - 1; last > 0 {
		return strings.Join(parts[:last], ", ") + " and " + parts[last]
	}
	return strings.Join(parts, "")
}
