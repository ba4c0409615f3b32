package testrun

import (
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/unicode"
)

func describeCases(t *testing.T, report string) string {
	t.Helper()
	cases, err := appendCases(nil, []byte(report))
	if err != nil {
		t.Fatal(err)
	}
	var lines []string
	for _, c := range cases {
		outcome := strings.TrimPrefix(c.Outcome.String(), "OUTCOME_")
		if c.IsError {
			outcome = "ERROR"
		}
		lines = append(lines, fmt.Sprintf("%s|%s|%s|%s", c.Suite, c.Name, outcome, c.Message))
	}
	return strings.Join(lines, "\n")
}

func TestEncodings(t *testing.T) {
	const body = `<testsuite name="Größe"><testcase name="é"><error message="red"/></testcase></testsuite>`
	declared := func(name string) string { return `<?xml version="1.0" encoding="` + name + "\"?>\r\n" + body }
	utf16, _ := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(declared("UTF-8"))
	latin1, _ := charmap.ISO8859_1.NewEncoder().String(declared("ISO-8859-1"))
	for name, report := range map[string]string{
		"mark": "\ufeff" + declared("utf-8"), "PowerShell": utf16, "Latin-1": latin1, "wrongly declared": declared("utf-16"),
		"colors":    strings.Replace(body, `"red"`, "\"\x1b[31mr\x00e&#x8;d&#27;[0m\"", 1),
		"namespace": strings.Replace(body, "<testsuite ", `<testsuite xmlns="urn:x" `, 1),
	} {
		if got, want := describeCases(t, report), "Größe|é|ERROR|red"; got != want {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
}

func TestOutcomesAndSuites(t *testing.T) {
	for _, c := range [][2]string{
		{`<testsuite name="pytest"><testcase classname="m" name="t"/><testcase classname="m" name="t"><failure>no</failure></testcase></testsuite>`, "m|t|FAILED|no"},
		{`<testsuite name="a.B"><testcase classname="a.B" name="t"><flakyFailure message="once"/></testcase></testsuite>`, "a.B|t|PASSED|"},
		{`<testsuite name="API"><testcase classname="Cart" name="t" status="notrun"/></testsuite>`, "API > Cart|t|SKIPPED|"},
		{`<testsuite name="go"><testcase name="T"><failure message="Failed">=== RUN   T&#xA;=== PAUSE T&#xA;=== CONT  T&#xA;    a_test.go:9: got 41&#xA;--- FAIL: T (0.00s)&#xA;</failure></testcase></testsuite>`, "go|T|FAILED|a_test.go:9: got 41"},
		{`<testsuite name="n"><testcase name="t"><failure message="got 41">Failed 1 times.Collection JSON ID: 1.Collection name: c.</failure></testcase></testsuite>`, "n|t|FAILED|got 41"},
		{`<testsuites name="all"><testcase classname="test" name="t"><skipped/></testcase></testsuites>`, "|t|SKIPPED|"},
		{`<testsuites><testcase name="t"><skipped message="no token">a.py:3: no token</skipped></testcase></testsuites>`, "|t|SKIPPED|no token"},
		{`<testsuites><testcase name="t"><failure type="hookFailed">no</failure></testcase></testsuites>`, "|t|ERROR|no"},
		{`<testsuite name="pytest"><testcase classname="m" name="t"><failure>no</failure></testcase><testcase classname="m" name="t"><error>teardown</error></testcase></testsuite>`, "m|t|FAILED|no"},
		{`<testsuites><testcase name="t"><failure><![CDATA[` + strings.Repeat(`"a" `, 200) + `]]></failure></testcase></testsuites>`, "|t|FAILED|" + strings.Repeat(`"a" `, 199) + `"a"`},
	} {
		if got := describeCases(t, c[0]); got != c[1] {
			t.Errorf("%s: got %q, want %q", c[0], got, c[1])
		}
	}
}

func TestReportsThatWouldNeedMuchMemoryAreRejected(t *testing.T) {
	nested, attributes := strings.Repeat("<a>", 300_000)+strings.Repeat("</a>", 300_000), "<a"+strings.Repeat(` b=">"`, 300_000)+"/>"
	for name, body := range map[string]string{
		"unknown elements":     nested,
		"elements in a test":   "<testcase>" + nested + "</testcase>",
		"attributes":           attributes,
		"attributes in a test": "<testcase>text" + attributes + "</testcase>",
	} {
		report := []byte("<testsuite>" + body + "</testsuite>")
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := appendCases(nil, report)
		runtime.ReadMemStats(&after)
		if used := after.TotalAlloc - before.TotalAlloc; !errors.Is(err, errTooLarge) || used > 10*uint64(len(report)) {
			t.Errorf("%s: got %v after allocating %d bytes for %d", name, err, used, len(report))
		}
	}
}
