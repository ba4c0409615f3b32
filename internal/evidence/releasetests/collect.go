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
	Message     string // of a failure
	Signature   string // optional: Message without what differs between runs; only for comparisons
}

// Collect calls run for the old version and then for the new one, and for both again if a test has
// regressed. It stops as soon as no verdict is possible. The results pass Validate. The only error
// is that of run, which should return one only if it was cancelled.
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
		if !needsRun(t.results) {
			t.quoteFirstFailure(latest.Message)
			return t.results, nil
		}
	}
}

// table gathers runs into results.
type table struct {
	results  *donav1.TestResults
	byName   map[string]*donav1.TestCase
	messages map[*donav1.TestCase]string // of each test's first failure on the new version
}

// newTable starts over after each run, which may show that a name is not unique.
func newTable(runs []Run) *table {
	t := &table{results: &donav1.TestResults{}, byName: map[string]*donav1.TestCase{}, messages: map[*donav1.TestCase]string{}}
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
		if version == New && c.Outcome == failed {
			t.messages[test] = cmp.Or(t.messages[test], c.Message)
		}
	}
	const reserved = 2 * MaxMessageBytes // for the message and its test's name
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

// quoteFirstFailure quotes the output of the last run if no regression has a message.
func (t *table) quoteFirstFailure(output string) {
	regressions := Evaluate(t.results, "", "").Regressions
	for _, test := range regressions {
		if message := cleanMessage(t.messages[test]); message != "" {
			t.results.Message, t.results.MessageTest = message, Name(test)
			return
		}
	}
	if len(regressions) == 0 {
		return
	}
	message := Reason(regressions[0])
	if output != "" {
		message += " The output ends with:\n" + output
	}
	t.results.Message, t.results.MessageTest = cleanMessage(message), Name(regressions[0])
}

func firstMessage(cases []Case) string {
	for _, c := range cases {
		if c.Outcome == failed && c.Message != "" {
			return c.Message
		}
	}
	return ""
}
