package releasetests

import (
	"cmp"
	"time"

	"google.golang.org/protobuf/proto"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A Version is the side of the comparison that a run tests.
type Version int

// The versions, in the order in which they are tested.
const (
	Old Version = iota
	New
)

// A Run is one execution of the test command. Its texts may have any length and content, but their
// secrets must be masked already. Names must not contain what differs between runs, such as the
// values of {run} and {url}.
type Run struct {
	Cases    []Case // in the report's order
	Problem  donav1.TestRun_Problem
	Message  string // explains a problem, or results without a message: the end of the output, say
	ExitCode int
	Requests int // that the command sent to {url}
	Duration time.Duration
}

// A Case is one testcase of a report. A name may repeat.
type Case struct {
	Suite, Name string
	File        string // optional; it tells cases of one name apart
	Outcome     donav1.TestCase_Outcome
	IsError     bool   // the failure is an error, as in the test's set-up, and not a failed assertion
	Message     string // of a failure, or the reason for a skip
	Signature   string // optional: Message without what differs between runs; only for comparisons
}

// Collect calls run for the old version and then for the new one, and for both again if that round would
// stop the release. It stops as soon as no verdict is possible. The results pass Validate. The only
// error is that of run, which should return one only if it was cancelled.
func Collect(run func(Version) (Run, error)) (*donav1.TestResults, error) {
	var runs []Run
	for {
		latest, err := run(Version(len(runs) % 2))
		if err != nil {
			return nil, err
		}
		if len(latest.Cases) > MaxTests {
			latest.Problem, latest.Cases = donav1.TestRun_PROBLEM_TOO_LARGE, nil
		}
		runs = append(runs, latest)
		t := newTable(runs)
		if obstacle(t.results, "", "") != "" {
			t.results.Message = cleanMessage(cmp.Or(latest.Message, firstMessage(latest.Cases)))
			return t.results, nil
		}
		if len(runs)%2 == 1 {
			continue
		}
		e := sortTests(t.results)
		if len(runs) == MaxRuns || len(e.Stopping()) == 0 {
			t.quoteFirstFailure(e.Stopping(), latest.Message)
			t.quoteFirstSkip(e.Skipped)
			return t.results, nil
		}
	}
}

// table gathers runs into results.
type table struct {
	results  *donav1.TestResults
	byName   map[string]*donav1.TestCase
	messages map[*donav1.TestCase]string // of each test's first failure on the new version
	reasons  map[*donav1.TestCase]string // of each test's first skip
}

// newTable starts over after each run, which may show that a name is not unique.
func newTable(runs []Run) *table {
	t := &table{
		results: &donav1.TestResults{}, byName: map[string]*donav1.TestCase{},
		messages: map[*donav1.TestCase]string{}, reasons: map[*donav1.TestCase]string{},
	}
	for i, cases := range identify(runs) {
		t.add(Version(i%2), runs[i], cases)
	}
	return t
}

func (t *table) add(version Version, run Run, cases []Case) {
	record := &donav1.TestRun{
		Problem: run.Problem, ExitCode: int32(run.ExitCode), Requests: uint32(run.Requests), DurationMs: uint32(run.Duration.Milliseconds()),
	}
	index := len(t.results.Runs)
	t.results.Runs = append(t.results.Runs, record)
	for _, test := range t.results.Tests {
		test.Outcomes = append(test.Outcomes, absent)
	}
	if run.Problem != donav1.TestRun_PROBLEM_UNSPECIFIED {
		return
	}
	for _, c := range cases {
		test := t.row(c)
		test.Outcomes[index] = c.Outcome
		switch {
		case c.Outcome == skipped:
			t.reasons[test] = cmp.Or(t.reasons[test], c.Message)
		case c.Outcome == failed && version == New:
			t.messages[test] = cmp.Or(t.messages[test], c.Message)
		case c.Outcome == failed && index == 0:
			test.ErrorInFirstRun = c.IsError
		}
	}
	const reserved = 2 * MaxMessageBytes // for the message, its test's name and the reason for a skip
	if len(t.results.Tests) > MaxTests || proto.Size(t.results) > MaxResultsBytes-reserved {
		record.Problem, t.results.Tests = donav1.TestRun_PROBLEM_TOO_LARGE, nil
	}
}

// row returns the test of a case, which it adds if no earlier run had it.
func (t *table) row(c Case) *donav1.TestCase {
	test := &donav1.TestCase{Suite: c.Suite, Name: c.Name, Outcomes: make([]donav1.TestCase_Outcome, len(t.results.Runs))}
	if known := t.byName[Name(test)]; known != nil {
		return known
	}
	t.byName[Name(test)] = test
	t.results.Tests = append(t.results.Tests, test)
	return test
}

// quoteFirstFailure quotes the output of the last run if no stopping test has a message.
func (t *table) quoteFirstFailure(stopping []*donav1.TestCase, output string) {
	for _, test := range stopping {
		if message := cleanMessage(t.messages[test]); message != "" {
			t.results.Message, t.results.MessageTest = message, Name(test)
			return
		}
	}
	if len(stopping) == 0 {
		return
	}
	message := cmp.Or(Reason(stopping[0]), "The test fails without a message.")
	if output != "" {
		message += " The output ends with:\n" + output
	}
	t.results.Message, t.results.MessageTest = cleanMessage(message), Name(stopping[0])
}

func (t *table) quoteFirstSkip(tests []*donav1.TestCase) {
	for _, test := range tests {
		reason := cut(cleanMessage(t.reasons[test]), MaxSkipReasonBytes)
		t.results.SkipReason = cmp.Or(t.results.SkipReason, cleanName(reason, MaxSkipReasonBytes))
	}
}

func firstMessage(cases []Case) string {
	for _, c := range cases {
		if c.Outcome == failed && c.Message != "" {
			return c.Message
		}
	}
	return ""
}
