package comparecmd

import (
	"fmt"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/report"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
)

// The limits of the plain text. The reports and --json have the rest.
const (
	plainPages = 20 // of each kind
	plainLines = 4
)

// acceptAdvice does not offer the service file for a test, which it cannot accept.
func (r *result) acceptAdvice() string {
	if len(r.Tests.stopping()) > 0 {
		return "If a difference is intended, add its option:"
	}
	return "If a difference is intended, add its option, or list it under rollout.accept in the service file:"
}

// plainText is the output in a pipe or a file. Scripts match these lines, so add to them, but keep
// their words and their order.
func (r *result) plainText() (lines []string) {
	add := func(label string, texts ...string) {
		for _, text := range texts {
			lines = append(lines, fmt.Sprintf("%-9s %s", label, render.Clean(text)))
		}
	}
	add("works", r.workingLines()...)
	add("accepted", r.found.Accepted...)
	for _, gap := range r.Coverage.Skipped {
		if len(gap.Examples) <= plainPages {
			add("untested", gap.Examples...)
			continue
		}
		add("untested", gap.Examples[:plainLines]...)
		add("", fmt.Sprintf("and %d more: %s", gap.Count-plainLines, gap.Cause))
	}
	if len(r.Causes) > 0 {
		add("", "("+strings.Join(r.Causes, ", ")+")")
	}
	for _, change := range r.Changed[:min(len(r.Changed), plainPages)] {
		add("changed", strings.TrimSpace(titleOf(change)+" "+change.Note))
		add("", changeLines(change)...)
	}
	if more := len(r.Changed) - plainPages; more > 0 {
		add("changed", fmt.Sprintf("and %d more; --report shows them", more))
	}
	add("file", shorten(r.fileLines(), plainPages)...)
	add("added", shorten(r.Added, plainPages)...)
	add("fixed", shorten(r.Fixed, plainPages)...)
	add("removed", shorten(r.removals(), plainPages)...)
	add("note", r.Notes...)
	add("note", shorten(r.deadLinesWithoutNote(), plainPages)...)
	for _, d := range r.Differences {
		add("DIFFERS", d.Reason)
	}
	r.Tests.addPlain(add)
	lines = append(lines, "", r.totals()+r.Tests.sentence())
	for _, gap := range r.Coverage.Skipped {
		lines = append(lines, "  Skipped "+gap.String())
	}
	verdict := r.summary()
	if skipped := r.skippedPages(); skipped != "" && r.hasVerdict() {
		verdict += " " + skipped + "."
	}
	lines = append(lines, verdict)
	if len(r.Accept) > 0 {
		lines = append(lines, r.acceptAdvice())
	}
	for _, option := range r.acceptOptions() {
		lines = append(lines, "  "+render.Clean(option))
	}
	return lines
}

// workingLines names every listed and representative page, and the crawled ones if they are few.
func (r *result) workingLines() []string {
	pages := without(slices.Sorted(slices.Values(r.Working)), r.found.Accepted)
	if len(r.found.Crawled) <= plainPages {
		return pages
	}
	return append(without(pages, r.found.Crawled), fmt.Sprintf("and %d more", len(r.found.Crawled)))
}

// without returns the pages that another list lacks.
func without(pages, others []string) []string {
	others = slices.Sorted(slices.Values(others))
	return slices.DeleteFunc(slices.Clone(pages), func(page string) bool {
		_, found := slices.BinarySearch(others, page)
		return found
	})
}

// changeLines returns the first lost lines, added lines and details, marked as in a diff.
func changeLines(c report.Change) (lines []string) {
	if slices.ContainsFunc(c.Lost, func(line string) bool { return slices.Contains(c.Added, line) }) {
		// Lines that have changed places make sense only in the page's order.
		return (&entry{diff: diffOf(c), omitted: c.Omitted}).abridgedText(plainLines)
	}
	for _, line := range c.Lost[:min(len(c.Lost), plainLines)] {
		lines = append(lines, "- "+line)
	}
	for _, line := range c.Added[:min(len(c.Added), plainLines)] {
		lines = append(lines, "+ "+line)
	}
	for _, detail := range c.Details[:min(len(c.Details), plainLines)] {
		lines = append(lines, "~ "+detail.String())
	}
	if more := len(c.Lost) + len(c.Added) + len(c.Details) + c.Omitted - len(lines); more > 0 {
		lines = append(lines, "  "+moreLines(more))
	}
	return lines
}

func (r *result) fileLines() (lines []string) {
	for _, file := range r.ChangedFiles {
		lines = append(lines, fmt.Sprintf("%s has changed; %s uses it", file.File, file.Page))
	}
	return lines
}

func (r *result) deadLinesWithoutNote() (lines []string) {
	for _, link := range slices.Concat(r.DeadLinks, r.DeadAnchors) {
		if !slices.Contains(r.Notes, link.Note) {
			lines = append(lines, link.Page+" "+link.Describe())
		}
	}
	return lines
}

// totals is a line such as "Compared 40 of 52 known pages: 1 broken, 3 changed."
func (r *result) totals() string {
	var counts []string
	add := func(n int, what string) {
		if n > 0 {
			counts = append(counts, fmt.Sprint(n, " ", what))
		}
	}
	problems := r.minorProblems()
	if r.Outcome == same && len(problems) == 0 {
		counts = append(counts, "nothing broke")
	}
	add(len(r.differencesOf(report.Broken)), "broken")
	add(len(r.differencesOf(report.Removed))+len(r.Removed), "removed")
	add(len(r.Added), "added")
	add(len(r.Fixed), "fixed")
	add(r.countChangedPages(), "changed")
	for _, problem := range problems {
		counts = append(counts, problem.String())
	}
	return strings.TrimSuffix("Compared "+r.Coverage.String()+": "+strings.Join(counts, ", "), ": ") + "."
}

// summary is the result in one line.
func (r *result) summary() string {
	switch r.Outcome {
	case differs:
		return fmt.Sprintf("Found %s, compared %s.", report.Plural(len(r.Differences)+len(r.Tests.stopping()), "difference"), r.method())
	case nothingCompared:
		return "Nothing was compared."
	case inconclusive:
		return "The comparison has no result."
	}
	text := fmt.Sprintf("No difference on %s, compared %s.", report.Plural(int(r.found.Reply.Value), "page"), r.method()) + r.partlyCompared()
	if r.Tests != nil && r.found.Reply.Value == 0 {
		text = fmt.Sprintf("No difference in %s; no page was compared.", report.Plural(r.Tests.Passed, "test"))
	}
	if len(r.found.Accepted) > 0 {
		text += fmt.Sprintf(" Accepted differences on %s were ignored.", report.Plural(len(r.found.Accepted), "page"))
	}
	if found := append(r.minorProblems(), r.changeCounts()...); len(found) > 0 {
		text += " Passed, with " + enumerate(found) + "."
	}
	return text
}
