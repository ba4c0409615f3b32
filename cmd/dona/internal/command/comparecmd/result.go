package comparecmd

import (
	"fmt"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/internal/explore"
	"github.com/dodona-project/dodona/internal/rehearsal"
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
	Outcome     string       `json:"result"`
	Detail      string       `json:"detail"`
	Old         string       `json:"old"`
	New         string       `json:"new"`
	Explore     string       `json:"explore"`
	Differences []difference `json:"differences"`
	Accept      []string     `json:"accept"`
	Working     []string     `json:"working"`
	NotCompared []string     `json:"not_compared"`
	Causes      []string     `json:"untested"`
	Notes       []string     `json:"notes"`

	accepted []string // part of Working
}

type difference struct {
	Page    string `json:"page"` // empty for the whole site
	Symptom string `json:"symptom"`
	Reason  string `json:"reason"`
	Stable  []byte `json:"-"`
	Canary  []byte `json:"-"`
}

func resultOf(v *versions, mode string, found *rehearsal.Result) *result {
	nonNil := func(list []string) []string { return append([]string{}, list...) }
	origin := func(name string) string { return v.urls[name].Scheme + "://" + v.urls[name].Host }
	reply := found.Reply
	r := &result{
		Outcome: same, Detail: reply.Detail, Old: origin(oldVersion), New: origin(newVersion), Explore: mode, Differences: []difference{},
		Accept: nonNil(found.Accept), Working: nonNil(found.Working), NotCompared: nonNil(found.NotCompared),
		Causes: nonNil(found.Causes), Notes: nonNil(found.Notes), accepted: found.Accepted,
	}
	for _, d := range found.Differences {
		r.Differences = append(r.Differences, difference(d))
	}
	switch {
	case reply.Verdict == donav1.Verdict_VERDICT_BREACH:
		r.Outcome = differs
	case reply.Verdict != donav1.Verdict_VERDICT_PASS:
		r.Outcome = inconclusive
	case found.LoginProblem != "":
		r.Outcome, r.Detail = inconclusive, found.LoginProblem
	case reply.Value == 0:
		r.Outcome = nothingCompared
	}
	if r.Outcome == differs && len(r.Differences) == 0 {
		r.Differences = []difference{{Symptom: reply.Differences[0], Reason: reply.Detail}}
		r.Accept = reply.Differences
	}
	if r.Outcome == differs && v.newSite != nil && strings.Contains(r.Detail, r.Old) {
		r.Notes = append(r.Notes, "the new version refers to the old one's URL; if both are configured for it, add --site "+r.Old)
	}
	return r
}

// unchanged returns the pages that work without an accepted difference.
func (r *result) unchanged() []string {
	return slices.DeleteFunc(slices.Clone(r.Working), func(page string) bool { return slices.Contains(r.accepted, page) })
}

// summary is the result in one line.
func (r *result) summary() string {
	method := "without a browser"
	if r.Explore == explore.Browser {
		method = "with a browser"
	}
	switch r.Outcome {
	case same:
		text := fmt.Sprintf("No difference on %s, compared %s.", count(len(r.Working), "page"), method)
		if len(r.accepted) > 0 {
			text += fmt.Sprintf(" Accepted differences on %s were ignored.", count(len(r.accepted), "page"))
		}
		return text
	case differs:
		return fmt.Sprintf("Found %s, compared %s.", count(len(r.Differences), "difference"), method)
	case nothingCompared:
		return "Nothing was compared."
	}
	return "The comparison has no result."
}

func count(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

func (r *result) print(a *cliapp.App) error {
	var lines []string
	add := func(label string, texts ...string) {
		for _, text := range texts {
			lines = append(lines, fmt.Sprintf("%-9s %s", label, render.Clean(text)))
		}
	}
	add("works", slices.Sorted(slices.Values(r.unchanged()))...)
	add("accepted", r.accepted...)
	add("untested", r.NotCompared...)
	if len(r.Causes) > 0 {
		add("", "("+strings.Join(r.Causes, ", ")+")")
	}
	add("note", r.Notes...)
	for _, d := range r.Differences {
		add("DIFFERS", d.Reason)
	}
	lines = append(lines, "", r.summary())
	if len(r.Accept) > 0 {
		lines = append(lines, "If a difference is intended, add its option, or list it under rollout.accept in the service file:")
	}
	for _, entry := range r.Accept {
		lines = append(lines, "  --accept '"+strings.ReplaceAll(entry, "'", `'\''`)+"'")
	}
	return a.PrintResult(r, lines...)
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
		failure.Exit, failure.Message = cliapp.ExitNothingCompared, cause+"; name pages with --path, the site's public URL with --site, or a login with --file"
	}
	return failure
}
