package comparecmd

import (
	"fmt"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/report"
	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/internal/spec/explore"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// The outcomes of a comparison.
const (
	same            = "no-difference"
	differs         = "differs"
	nothingCompared = "nothing-compared"
	inconclusive    = "inconclusive"
)

// A result is the output with --json, and the input of the report.
type result struct {
	Outcome     string              `json:"result"`
	Detail      string              `json:"detail"`
	Old         string              `json:"old"`
	New         string              `json:"new"`
	Explore     string              `json:"explore"`
	Differences []report.Difference `json:"differences"`
	Accept      []string            `json:"accept"`
	Working     []string            `json:"working"`
	NotCompared []string            `json:"not_compared"`
	Causes      []string            `json:"untested"`
	Notes       []string            `json:"notes"`
	Tests       *testResult         `json:"tests,omitempty"`
	report.Site

	found *report.Result
}

func resultOf(v *versions, mode string, found *report.Result) *result {
	reply := found.Reply
	r := &result{
		Outcome: same, Detail: reply.Detail, Old: v.before.label, New: v.after.label, Explore: mode, Differences: nonNil(found.Differences),
		Accept: nonNil(found.Accept), Working: nonNil(found.Working), NotCompared: nonNil(found.NotCompared),
		Causes: nonNil(found.Causes), Notes: nonNil(found.Notes), found: found,
		Site: report.Site{
			Coverage: found.Coverage, Removed: nonNil(found.Removed), Added: nonNil(found.Added), Fixed: nonNil(found.Fixed),
			DeadLinks: nonNil(found.DeadLinks), Changed: nonNil(found.Changed),
			DeadAnchors: nonNil(found.DeadAnchors), ChangedFiles: nonNil(found.ChangedFiles),
		},
	}
	switch {
	case reply.Verdict == donav1.Verdict_VERDICT_BREACH:
		r.Outcome = differs
	case reply.Verdict != donav1.Verdict_VERDICT_PASS:
		r.Outcome = inconclusive
	case found.LoginProblem != "":
		r.Outcome, r.Detail = inconclusive, found.LoginProblem
	case found.LoadProblem != "":
		r.Outcome, r.Detail = inconclusive, found.LoadProblem
	case reply.Value == 0:
		r.Outcome = nothingCompared
	}
	if r.Outcome == differs && len(r.Differences) == 0 {
		r.Differences = []report.Difference{{Symptom: reply.Differences[0], Reason: reply.Detail, Kind: report.Broken}}
		r.Accept = reply.Differences
	}
	r.addAdvice(v)
	return r
}

// nonNil gives a list the JSON value [] in place of null.
func nonNil[T any](list []T) []T { return append([]T{}, list...) }

// addAdvice names the option that the versions seem to require.
func (r *result) addAdvice(v *versions) {
	if r.Outcome == differs && v.newSite != nil && strings.Contains(r.Detail, r.Old) {
		r.Notes = append(r.Notes, "the new version refers to the old one's URL; if both are configured for it, add --site "+r.Old)
	}
	if other := r.found.OtherSite; other != "" {
		r.Notes = append(r.Notes, fmt.Sprintf("most links lead to %.100s, and were not followed; if that is this site, add --site %.100[1]s", other))
	}
	if base := r.found.BasePath; base != "" && v.after.files != nil && v.after.files.prefix == "/" {
		r.Notes = append(r.Notes, fmt.Sprintf("the first page's files are missing; if the site is built for the path %.100s, add --site http://localhost%.100[1]s", base))
	}
	for _, name := range r.found.Protected {
		r.Notes = append(r.Notes, fmt.Sprintf("if a gateway protects the %s version, put USER:PASSWORD@ in its URL, or add --%[1]s-header 'NAME: VALUE'; if it runs with --mtls, name the application's own address", name))
	}
}

// method completes the words "compared 3 pages".
func (r *result) method() string {
	if r.Explore == explore.Browser {
		return "with a browser"
	}
	return "without a browser"
}

// partlyCompared returns a sentence with a leading space, or "".
func (r *result) partlyCompared() string {
	partly := int(r.found.Reply.Value) - len(r.Working)
	if r.Outcome != same || partly <= 0 {
		return ""
	}
	return fmt.Sprintf(" For %s, that covers only the status and the files.", report.Plural(partly, "page"))
}

func (r *result) hasVerdict() bool { return r.Outcome == same || r.Outcome == differs }

// skippedPages returns a clause such as "3 pages were skipped", or "".
func (r *result) skippedPages() string {
	var pages, links int
	for _, gap := range r.Coverage.Skipped {
		if gap.Cause == report.OnlyLinked {
			links += gap.Count
		} else {
			pages += gap.Count
		}
	}
	var clauses []string
	if pages > 0 {
		clauses = append(clauses, wasOrWere(pages, "page")+" skipped")
	}
	if links > 0 {
		clauses = append(clauses, wasOrWere(links, "link")+" not followed")
	}
	return strings.Join(clauses, ", and ")
}

func wasOrWere(n int, noun string) string {
	if n == 1 {
		return "1 " + noun + " was"
	}
	return report.Plural(n, noun) + " were"
}

func (r *result) countChangedPages() int {
	changed := map[string]bool{}
	for _, change := range r.Changed {
		for _, page := range change.Pages {
			changed[page] = true
		}
	}
	return len(changed)
}

// countErrors counts the new errors that pages show, and those that they log.
func (r *result) countErrors() (shown, logged int) {
	for _, note := range r.found.PageNotes {
		switch {
		case note.Urgent:
			shown++
		case note.Logged:
			logged++
		}
	}
	return shown, logged
}

func (r *result) differencesOf(kind string) []report.Difference {
	return slices.DeleteFunc(slices.Clone(r.Differences), func(d report.Difference) bool { return d.Kind != kind })
}

func (r *result) removals() (lines []string) {
	for _, removal := range r.Removed {
		lines = append(lines, removal.Page+" "+removal.Reason)
	}
	return lines
}

func (r *result) acceptOptions() (lines []string) {
	for _, entry := range r.Accept {
		lines = append(lines, "--accept '"+strings.ReplaceAll(entry, "'", `'\''`)+"'")
	}
	return lines
}

// titleOf names the pages of a change.
func titleOf(c report.Change) string {
	if len(c.Pages) > 1 {
		return fmt.Sprintf("%d pages, such as %s and %s", len(c.Pages), c.Pages[0], c.Pages[1])
	}
	return c.Pages[0]
}

// shorten replaces the items beyond a limit with their count.
func shorten(items []string, limit int) []string {
	if len(items) <= limit {
		return items
	}
	return append(items[:limit:limit], fmt.Sprintf("and %d more", len(items)-limit))
}

// print writes JSON, the overview on a terminal, or else the lines that scripts read.
func (r *result) print(a *cliapp.App) error {
	if a.Screen.Live() {
		return a.PrintResult(r, terminalText(r.overview(), a.Style(), a.Screen.Width())...)
	}
	return a.PrintResult(r, r.plainText()...)
}

func (r *result) exitError(a *cliapp.App) error {
	failure := &cliapp.Error{Exit: cliapp.ExitFailed, Kind: "COMPARE", Message: r.Detail}
	if a.JSON {
		failure.Kind = cliapp.KindReported
	}
	switch r.Outcome {
	case same:
		return nil
	case differs:
		failure.Exit, failure.Message = cliapp.ExitUnverified, "the new version is worse than the old one"
	case nothingCompared:
		cause, _, _ := strings.Cut(r.Detail, "; ") // the rest is advice for a rollout
		advice := "name pages with --path, the site's public URL with --site, or a login with --file"
		if strings.HasSuffix(r.Detail, rehearsal.ProtocolAdvice) {
			advice = "it does not speak HTTP/1.1; for TLS, write https://; gRPC services cannot be compared"
		}
		failure.Exit, failure.Message = cliapp.ExitInconclusive, cause+"; "+advice
	}
	return failure
}
