package plugintest

import (
	"context"
	"encoding/json"
	"encoding/xml"
	"fmt"
	"strings"
	"time"

	"github.com/dodona-project/dodona/plugins"
)

// A Status is the outcome of a check.
type Status string

// The statuses.
const (
	Passed  Status = "pass"
	Failed  Status = "fail"
	Skipped Status = "skip"
)

// A Result describes one completed check.
type Result struct {
	Check   string // name, such as "deadline"
	Promise string // the expected behavior
	Status  Status
	Problem string        // why the check failed or was skipped; empty if it passed
	Do      string        // suggested fix for a failure
	Took    time.Duration // 0 when skipped

	warning string // about a check that passed
	output  string // the last lines of a plugin that does not start
}

// A Report holds the results for one target.
type Report struct {
	Target  string   // the program's path, or a description of the target
	Plugin  string   // KIND/NAME; empty if the plugin did not start
	Version string   // as reported by the plugin
	Results []Result // in the order of Checks, without those for other kinds of plugin
	Took    time.Duration

	began time.Time
}

// describe notes which plugin it is, and returns its kind.
func (r *Report) describe(ctx context.Context, t Target) plugins.Kind {
	if r.Results[0].Status != Passed {
		return ""
	}
	s, err := open(ctx, t)
	if err != nil {
		return ""
	}
	defer s.close()
	r.Plugin, r.Version = s.id.String(), s.said.GetVersion()
	return s.id.Kind
}

// Failed returns how many checks failed.
func (r *Report) Failed() (n int) {
	for _, x := range r.Results {
		if x.Status == Failed {
			n++
		}
	}
	return n
}

// Lines returns the human-readable report: one line per check, the problem and fix for each
// failure, and a summary.
func (r *Report) Lines() (lines []string) {
	counts := map[Status]int{}
	for _, x := range r.Results {
		counts[x.Status]++
		switch x.Status {
		case Passed:
			lines = append(lines, fmt.Sprintf("pass  %-16s %6.1fs  %s", x.Check, x.Took.Seconds(), x.Promise))
			if x.warning != "" {
				lines = append(lines, "    warning: "+x.warning)
			}
		case Skipped:
			lines = append(lines, fmt.Sprintf("skip  %-16s %7s  %s", x.Check, "", x.Problem))
		default:
			lines = append(lines,
				fmt.Sprintf("FAIL  %-16s %6.1fs  %s", x.Check, x.Took.Seconds(), x.Promise),
				"        got: "+x.Problem, "        fix: "+x.Do)
			for text := range strings.Lines(x.output) {
				lines = append(lines, "     stderr: "+strings.TrimSuffix(text, "\n"))
			}
		}
	}
	who := r.Plugin
	if who == "" {
		who = r.Target
	} else {
		who += " " + r.Version
	}
	return append(lines, fmt.Sprintf("%s: %d passed, %d failed, %d skipped in %.1fs",
		who, counts[Passed], counts[Failed], counts[Skipped], r.Took.Seconds()))
}

// MarshalJSON encodes the report as JSON, with durations in seconds.
func (r *Report) MarshalJSON() ([]byte, error) {
	type result struct {
		Check   string  `json:"check"`
		Promise string  `json:"promise"`
		Status  Status  `json:"status"`
		Problem string  `json:"problem,omitempty"`
		Do      string  `json:"do,omitempty"`
		Warning string  `json:"warning,omitempty"`
		Output  string  `json:"output,omitempty"`
		Seconds float64 `json:"seconds"`
	}
	results := make([]result, len(r.Results))
	for i, x := range r.Results {
		results[i] = result{x.Check, x.Promise, x.Status, x.Problem, x.Do, x.warning, x.output, x.Took.Seconds()}
	}
	return json.Marshal(struct {
		Target  string   `json:"target"`
		Plugin  string   `json:"plugin,omitempty"`
		Version string   `json:"version,omitempty"`
		Failed  int      `json:"failed"`
		Seconds float64  `json:"seconds"`
		Results []result `json:"results"`
	}{r.Target, r.Plugin, r.Version, r.Failed(), r.Took.Seconds(), results})
}

// JUnit encodes the report as a JUnit XML test suite.
func (r *Report) JUnit() ([]byte, error) {
	type message struct {
		Message string `xml:"message,attr"`
		Text    string `xml:",chardata"`
	}
	type testcase struct {
		Class   string   `xml:"classname,attr"`
		Name    string   `xml:"name,attr"`
		Time    string   `xml:"time,attr"`
		Failure *message `xml:"failure,omitempty"`
		Skipped *message `xml:"skipped,omitempty"`
		Warning string   `xml:"system-out,omitempty"`
		Output  string   `xml:"system-err,omitempty"`
	}
	suite := struct {
		XMLName  xml.Name   `xml:"testsuite"`
		Name     string     `xml:"name,attr"`
		Tests    int        `xml:"tests,attr"`
		Failures int        `xml:"failures,attr"`
		Skipped  int        `xml:"skipped,attr"`
		Time     string     `xml:"time,attr"`
		Stamp    string     `xml:"timestamp,attr"`
		Cases    []testcase `xml:"testcase"`
	}{Name: r.Plugin, Tests: len(r.Results), Failures: r.Failed(), Time: seconds(r.Took), Stamp: r.began.UTC().Format("2006-01-02T15:04:05")}
	if suite.Name == "" {
		suite.Name = r.Target
	}
	for _, x := range r.Results {
		c := testcase{Class: suite.Name, Name: x.Check, Time: seconds(x.Took), Warning: x.warning, Output: x.output}
		switch x.Status {
		case Failed:
			c.Failure = &message{printable(x.Problem), printable("expected: " + x.Promise + "\nfix: " + x.Do)}
		case Skipped:
			suite.Skipped++
			c.Skipped = &message{Message: printable(x.Problem)}
		}
		suite.Cases = append(suite.Cases, c)
	}
	text, err := xml.MarshalIndent(suite, "", "  ")
	if err != nil {
		return nil, err
	}
	return append([]byte(xml.Header), append(text, '\n')...), nil
}

func seconds(d time.Duration) string { return fmt.Sprintf("%.3f", d.Seconds()) }

// printable drops what XML cannot hold.
func printable(s string) string {
	return strings.Map(func(r rune) rune {
		if r < ' ' && r != '\n' && r != '\t' || r == 0xFFFE || r == 0xFFFF {
			return ' '
		}
		return r
	}, s)
}
