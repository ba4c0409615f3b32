package comparecmd

import (
	"fmt"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
)

// The limits of the text output. The reports and --json have the rest.
const (
	terminalPages = 20 // of each kind
	terminalLines = 4
)

// print ends with the most important lines, which stay on the screen.
func (r *result) print(a *cliapp.App) error {
	var lines []string
	add := func(label string, texts ...string) {
		for _, text := range texts {
			lines = append(lines, fmt.Sprintf("%-9s %s", label, render.Clean(text)))
		}
	}
	add("works", r.workingLines()...)
	add("accepted", r.found.Accepted...)
	for _, gap := range r.Coverage.Skipped {
		if len(gap.Examples) <= terminalPages {
			add("untested", gap.Examples...)
			continue
		}
		add("untested", gap.Examples[:terminalLines]...)
		add("", fmt.Sprintf("and %d more: %s", gap.Count-terminalLines, gap.Cause))
	}
	if len(r.Causes) > 0 {
		add("", "("+strings.Join(r.Causes, ", ")+")")
	}
	for _, change := range r.Changed[:min(len(r.Changed), terminalPages)] {
		add("changed", titleOf(change))
		add("", linesOf(change, terminalLines)...)
	}
	if more := len(r.Changed) - terminalPages; more > 0 {
		add("changed", fmt.Sprintf("and %d more; --report shows them", more))
	}
	add("added", shorten(r.Added, terminalPages)...)
	add("fixed", shorten(r.Fixed, terminalPages)...)
	add("removed", shorten(r.removals(), terminalPages)...)
	add("note", r.Notes...)
	for _, d := range r.Differences {
		add("DIFFERS", d.Reason)
	}
	lines = append(lines, "", r.totals())
	for _, gap := range r.Coverage.Skipped {
		lines = append(lines, "  Skipped "+gap.String())
	}
	lines = append(lines, r.summary())
	if len(r.Accept) > 0 {
		lines = append(lines, "If a difference is intended, add its option, or list it under rollout.accept in the service file:")
	}
	for _, option := range r.acceptOptions() {
		lines = append(lines, "  "+option)
	}
	return a.PrintResult(r, lines...)
}

// workingLines names every listed and representative page, and the crawled ones if they are few.
func (r *result) workingLines() []string {
	pages := slices.Sorted(slices.Values(r.unchanged()))
	if len(r.found.Crawled) <= terminalPages {
		return pages
	}
	crawled := slices.Sorted(slices.Values(r.found.Crawled))
	pages = slices.DeleteFunc(pages, func(page string) bool {
		_, isCrawled := slices.BinarySearch(crawled, page)
		return isCrawled
	})
	return append(pages, fmt.Sprintf("and %d more", len(crawled)))
}
