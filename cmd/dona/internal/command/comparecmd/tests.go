package comparecmd

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/testrun"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/releasetests"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// maxAcceptedSingly is the number of tests from which the advice accepts their suites instead.
const maxAcceptedSingly = 10

// testResult is the result of --test. Names are "SUITE > NAME".
type testResult struct {
	Outcome     string   `json:"result"`
	Detail      string   `json:"detail"`
	Passed      int      `json:"passed"`
	Regressions []string `json:"regressions"`
	Accepted    []string `json:"accepted"`
	Failing     []string `json:"failing"`
	Flaky       []string `json:"flaky"`
	Unmatched   []string `json:"not_run_on_old"`
	Ambiguous   []string `json:"ambiguous"`
	Skipped     []string `json:"skipped"`
	SkipReason  string   `json:"skip_reason"`
	Message     string   `json:"message"`
	MessageTest string   `json:"message_test"`

	accept    []string
	elsewhere []string
	reasons   map[string]string // why a test fails the comparison, if its message does not show that
}

func isTestEntry(entry string) bool { return classify.IsOwnOf(releasetests.CheckName, entry) }

func testEntry(name string) string { return classify.Own(releasetests.CheckName, name) }

// checkTest also moves the accepted tests out of the rehearsal's list.
func (o *options) checkTest(isSet bool) error {
	for _, entry := range o.accepted {
		if isTestEntry(entry) {
			o.acceptedTests = append(o.acceptedTests, classify.Canonical(entry))
		}
	}
	o.accepted = slices.DeleteFunc(o.accepted, isTestEntry)
	if !isSet && len(o.acceptedTests) > 0 {
		return cliapp.Usagef("--accept %s requires --test", testEntry("NAME"))
	}
	if err := testrun.CheckCommand(o.test); isSet && err != nil {
		return cliapp.Usagef("--test %v", err)
	}
	return nil
}

// runTests returns nil without --test.
func (o *options) runTests(ctx context.Context, a *cliapp.App, v *versions) (*testResult, error) {
	if o.test == "" {
		return nil, nil
	}
	runner := &testrun.Runner{
		Command: o.test, Env: os.Environ(), Secrets: append(v.before.credentials(), v.after.credentials()...),
		Reports: testrun.NewArchive("compare", a.Getenv), Log: slog.New(slog.NewTextHandler(a.Stderr, nil)),
		Started: func(version, dir string) {
			a.NoteWhileBusy("running the tests on the " + version + " version; their report and output are in " + dir)
		},
	}
	before := testrun.Target{Name: oldVersion, Address: oldVersion, Transport: v, Site: v.first, Origin: v.before.url}
	after := testrun.Target{Name: newVersion, Address: newVersion, Transport: v, Site: cmp.Or(v.newSite, v.first), Origin: v.after.url}
	var outcome testrun.Outcome
	err := a.Busy("testing", func() (err error) {
		outcome, err = runner.Compare(ctx, before, after)
		return cmp.Or(ctx.Err(), err)
	})
	if err != nil {
		return nil, err
	}
	return testResultOf(outcome, o.acceptedTests), nil
}

func testResultOf(outcome testrun.Outcome, accepted []string) *testResult {
	e := releasetests.Evaluate(outcome.Results, "the old version", "the new version")
	t := &testResult{
		Outcome: same, Detail: e.Detail, Passed: e.Passed, Accepted: []string{},
		Failing: releasetests.Names(e.Failing), Flaky: releasetests.Names(e.Flaky),
		Ambiguous: releasetests.Names(e.Ambiguous), Skipped: releasetests.Names(e.Skipped), SkipReason: outcome.Results.GetSkipReason(),
		Message: outcome.Results.GetMessage(), MessageTest: outcome.Results.GetMessageTest(), elsewhere: outcome.Elsewhere,
		reasons: map[string]string{},
	}
	isAccepted := func(test *donav1.TestCase) bool { return classify.Covers(accepted, testEntry(releasetests.Name(test))) }
	for _, test := range e.Stopping() {
		t.reasons[releasetests.Name(test)] = releasetests.Reason(test)
		if isAccepted(test) {
			t.Accepted = append(t.Accepted, releasetests.Name(test))
		}
	}
	e.Regressions, e.Unmatched = slices.DeleteFunc(e.Regressions, isAccepted), slices.DeleteFunc(e.Unmatched, isAccepted)
	t.Regressions, t.Unmatched = releasetests.Names(e.Regressions), releasetests.Names(e.Unmatched)
	if slices.Contains(t.Accepted, t.MessageTest) {
		t.Message, t.MessageTest = "", ""
	}
	if len(t.Accepted) > 0 {
		t.Detail += fmt.Sprintf("; %d accepted", len(t.Accepted))
	}
	switch {
	case e.Verdict == donav1.Verdict_VERDICT_MISSING:
		t.Outcome = inconclusive
	case len(e.Stopping()) > 0:
		t.Outcome, t.accept = differs, acceptEntries(e.Stopping())
	}
	return t
}

func acceptEntries(tests []*donav1.TestCase) (entries []string) {
	for _, test := range tests {
		name := releasetests.Name(test)
		if len(tests) > maxAcceptedSingly {
			name = cmp.Or(test.Suite, name)
		}
		if entry := testEntry(name); !slices.Contains(entries, entry) {
			entries = append(entries, entry)
		}
	}
	return entries
}

// addTests combines both verdicts. A difference outweighs a missing result, and tests can pass an API
// that has no page to compare.
func (r *result) addTests(t *testResult) {
	if t == nil {
		return
	}
	r.Tests, r.Accept = t, append(r.Accept, t.accept...)
	switch {
	case r.Outcome == differs:
	case t.Outcome != same, r.Outcome == nothingCompared:
		r.Outcome, r.Detail = t.Outcome, t.Detail
	}
	for _, host := range t.elsewhere {
		r.Notes = append(r.Notes, fmt.Sprintf("the tests were redirected to %.100s, where they test neither version; if that is this site, name it with --site", host))
	}
}

// The methods below accept a nil result.

// sentence has a leading space.
func (t *testResult) sentence() string {
	if t == nil {
		return ""
	}
	return " Tests: " + t.Detail + "."
}

// stopping names the tests that fail the comparison.
func (t *testResult) stopping() []string {
	if t == nil {
		return nil
	}
	return slices.Concat(t.Regressions, t.Unmatched)
}

func (t *testResult) counts() []count {
	if t == nil {
		return nil
	}
	return nonZero(count{len(t.Regressions), "regressed test", bad}, count{len(t.Unmatched), "failed test", bad})
}

// uncompared counts the tests in which a regression may hide.
func (t *testResult) uncompared() int {
	if t == nil {
		return 0
	}
	return len(t.Ambiguous)
}

// messageLines returns the lines of the message that are not blank.
func (t *testResult) messageLines() (lines []string) {
	for line := range strings.Lines(t.Message) {
		if line = strings.TrimSpace(line); line != "" {
			lines = append(lines, line)
		}
	}
	return lines
}

// addPlain adds the lines of the plain text.
func (t *testResult) addPlain(add func(label string, texts ...string)) {
	if t == nil {
		return
	}
	for _, l := range t.listings() {
		add(l.label, shorten(l.items, plainPages)...)
	}
	for _, e := range t.entries() {
		switch {
		case slices.Contains(t.Unmatched, e.title):
			add("FAILED", e.title)
		case e.category == brokenTest:
			add("REGRESSED", e.title)
		default:
			add("note", "the tests have no result: "+t.Detail)
		}
		add("", e.sentences()...)
	}
}

func (t *testResult) listings() []listing {
	if t == nil {
		return nil
	}
	skipped := slices.Clone(t.Skipped)
	if t.SkipReason != "" {
		skipped = slices.Insert(skipped, 0, "(first reason: "+t.SkipReason+")")
	}
	return []listing{
		{"accepted", "Tests with an accepted failure", t.Accepted},
		{"failing", "Tests that fail on both versions", t.Failing},
		{"flaky", "Flaky tests", t.Flaky},
		{"skipped", "Tests that are skipped on both versions", skipped},
		{"ambiguous", "Tests that may hide a regression until they have names of their own", t.Ambiguous},
	}
}

// entries has one entry for each test that fails the comparison, or one that explains a missing result.
func (t *testResult) entries() (entries []*entry) {
	if t == nil {
		return nil
	}
	var message []fact
	for _, line := range t.messageLines() {
		message = append(message, fact{neutral, line})
	}
	if t.Outcome == inconclusive {
		return []*entry{{category: remark, title: "The tests have no result", facts: message}}
	}
	for _, name := range t.stopping() {
		e := &entry{category: brokenTest, title: name}
		if name == t.MessageTest {
			e.facts = message
		}
		isQuoted := name == t.MessageTest && strings.HasPrefix(t.Message, t.reasons[name])
		if t.reasons[name] != "" && !isQuoted {
			e.facts = append(e.facts, fact{neutral, t.reasons[name]})
		}
		entries = append(entries, e)
	}
	return entries
}
