package comparecmd

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/internal/rehearsal/report"
)

// A document is the format of a report. Headings and paragraphs are the command's own words. All
// other text may come from a page, so the document must escape it.
type document interface {
	title(text, before, after string)
	heading(text string)
	paragraph(text string)
	list(items []string)
	// fold is a list that the reader has to open.
	fold(summary string, items []string)
	difference(report.Difference)
	change(report.Change)
	firstPage(report.Pictures)
	String() string
}

// checkReportPath fails before the comparison if the report could not be written after it.
func checkReportPath(flag, path string) error {
	if path == "" {
		return nil
	}
	isDirectory := func(name string) bool {
		info, err := os.Stat(name)
		return err == nil && info.IsDir()
	}
	if isDirectory(path) || !isDirectory(filepath.Dir(path)) {
		return cliapp.Usagef("%s must name a file in a directory that exists, got %q", flag, path)
	}
	return nil
}

func (r *result) writeReport(a *cliapp.App, path string, d document) error {
	if path == "" {
		return nil
	}
	r.writeSummary(d)
	r.writeDifferences(d)
	r.writeChanges(d)
	if err := os.WriteFile(path, []byte(d.String()), 0o644); err != nil {
		return a.FailAfterResultf("OUTPUT", "cannot write the report: %v", err)
	}
	a.Note("wrote " + path)
	return nil
}

func (r *result) writeSummary(d document) {
	switch {
	case r.Outcome != same:
		d.title(r.summary(), r.Old, r.New)
	case len(r.DeadLinks) > 0:
		d.title("Passed, with "+report.Plural(len(r.DeadLinks), "dead link"), r.Old, r.New)
	default:
		d.title("Nothing broke", r.Old, r.New)
	}
	if r.Outcome == same {
		d.paragraph(r.summary())
	} else if r.Outcome != differs {
		d.list([]string{r.Detail})
	}
	d.paragraph(r.totals())
	for _, gap := range r.Coverage.Skipped {
		examples := slices.Clone(gap.Examples[:min(len(gap.Examples), markdownItems-1)])
		if more := gap.Count - len(examples); more > 0 {
			examples = append(examples, report.Plural(more, "page")+" not named here")
		}
		d.fold("Skipped "+gap.String(), examples)
	}
}

func (r *result) writeDifferences(d document) {
	for _, section := range []struct{ kind, heading string }{
		{report.Broken, "Broken pages"}, {report.Removed, "Removed pages that you must accept"},
	} {
		for i, found := range r.differencesOf(section.kind) {
			if i == 0 {
				d.heading(section.heading)
			}
			d.difference(found)
		}
	}
	if len(r.Accept) > 0 {
		d.fold("Entries for the accept list, if the differences are intended", r.Accept)
	}
}

func (r *result) writeChanges(d document) {
	section := func(heading string, items []string) {
		if len(items) > 0 {
			d.heading(heading)
			d.list(items)
		}
	}
	var dead []string
	notes := slices.Clone(r.Notes)
	for _, link := range r.DeadLinks {
		dead = append(dead, fmt.Sprintf("%s links to %s, which %s", link.Page, link.Link, link.Reason))
		notes = slices.DeleteFunc(notes, func(note string) bool { return strings.Contains(note, " link to "+link.Link+", ") })
	}
	section("Dead links", dead)
	section("Notes", notes)
	section("Removed pages", r.removals())
	section("Added pages", r.Added)
	section("Fixed pages", r.Fixed)
	section("Pages with an accepted difference", r.found.Accepted)
	for i, change := range r.Changed {
		if i == 0 {
			d.heading("Changed pages")
		}
		d.change(change)
	}
	d.firstPage(r.found.FirstPage)
	if working := r.unchanged(); len(working) > 0 {
		d.fold(fmt.Sprintf("Pages that work (%d)", len(working)), slices.Sorted(slices.Values(working)))
	}
}
