package testrun

import (
	"bytes"
	"cmp"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/jstemmer/go-junit-report/v2/junit"
	"golang.org/x/net/html/charset"
	xunicode "golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/dodona-project/dodona/internal/evidence/releasetests"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// maxSuitePath limits the names of nested suites together, which each of their tests repeats.
const maxSuitePath = 4 << 10

var errNotJUnit = errors.New("its root element is not testsuites or testsuite")

var (
	declaredEncoding = regexp.MustCompile(`^\s*<\?xml[^>]*\sencoding\s*=\s*["']([\w-]+)`)
	// XML forbids most control characters, but runners copy them from a test's output.
	colorCode        = regexp.MustCompile(`(?:\x1b|&#27;|&#x0*1[bB];)\[[\d;]*m`)
	controlReference = regexp.MustCompile(`(?i)&#(?:x0*(?:[0-8bcef]|1[\da-f]|fff[ef]|d[89a-f][\da-f]{2})|0*(?:[0-8]|1[124-9]|2\d|3[01]));`)
	stackFrame       = regexp.MustCompile(`(?m)^\s+at \S.*\n?`)
	goProgress       = regexp.MustCompile(`(?m)^\s*(?:=== (?:RUN|PAUSE|CONT|NAME) |--- FAIL: ).*\n?`)
	// Newman's details only name the collection and the test, and repeat the summary.
	newmanDetails = regexp.MustCompile(`^Failed \d+ times\.\s*Collection JSON ID:`)
)

// runnerSuites are the names that a runner gives to all of its tests. The class is their suite.
var runnerSuites = []string{"pytest", "JUnit Jupiter", "JUnit Vintage", "JUnit Platform Suite", "rspec"}

// hookFailures are the types that node --test gives to the failure of a test whose set-up has failed.
var hookFailures = []string{"hookFailed", "cancelledByParent"}

// appendCases adds the tests of one report.
func appendCases(cases []releasetests.Case, report []byte) ([]releasetests.Case, error) {
	decoder := newLimitedDecoder(decode(report))
	var suites []string // one for each open element
	hasRoot := false
	for {
		token, err := decoder.Token()
		switch {
		case errors.Is(err, io.EOF) && hasRoot:
			return cases, nil
		case errors.Is(err, io.EOF):
			return cases, errors.New("it has no XML element")
		case err != nil:
			return cases, err
		}
		if _, isEnd := token.(xml.EndElement); isEnd {
			suites = suites[:len(suites)-1]
		}
		element, isStart := token.(xml.StartElement)
		if !isStart {
			continue
		}
		switch kind := element.Name.Local; {
		case kind == "testsuites":
			hasRoot, suites = true, append(suites, "")
		case kind == "testsuite":
			hasRoot, suites = true, append(suites, attributeOf(element, "name"))
		case !hasRoot:
			return cases, errNotJUnit
		case kind != "testcase":
			err = decoder.Skip()
		case len(cases) >= releasetests.MaxTests:
			return cases, fmt.Errorf("%w of %d tests", errTooLarge, releasetests.MaxTests)
		default:
			var test junit.Testcase
			err = decoder.DecodeElement(&test, &element)
			cases = appendCase(cases, suites, attributeOf(element, "file"), &test)
		}
		if err != nil {
			return cases, err
		}
		if len(strings.Join(suites, "")) > maxSuitePath {
			return cases, fmt.Errorf("%w of %d bytes for a suite's name", errTooLarge, maxSuitePath)
		}
	}
}

// decode returns UTF-8 without the characters that XML forbids. A byte order mark overrides the
// declaration. A declaration that can be read as ASCII is not UTF-16, whatever it says.
func decode(report []byte) []byte {
	encoding := xunicode.UTF8
	if match := declaredEncoding.FindSubmatch(report); match != nil {
		if declared, name := charset.Lookup(string(match[1])); declared != nil && !strings.HasPrefix(name, "utf-16") {
			encoding = declared
		}
	}
	text, _, _ := transform.Bytes(xunicode.BOMOverride(encoding.NewDecoder()), report) // decoders replace invalid input
	text = controlReference.ReplaceAll(colorCode.ReplaceAll(text, nil), nil)
	return bytes.Map(func(r rune) rune {
		isControl := r < ' ' && !strings.ContainsRune("\t\r\n", r)
		if isControl || r == 0xFFFE || r == 0xFFFF {
			return -1
		}
		return r
	}, text)
}

func attributeOf(element xml.StartElement, name string) string {
	for _, attribute := range element.Attr {
		if attribute.Name.Local == name {
			return attribute.Value
		}
	}
	return ""
}

// appendCase keeps only the last attempt of a pytest test, whose names are unique. pytest-rerunfailures
// lists the failed attempts before it, as if they had passed. An error in the teardown follows the
// test's failure, and does not replace it.
func appendCase(cases []releasetests.Case, suites []string, file string, test *junit.Testcase) []releasetests.Case {
	c := releasetests.Case{Suite: suiteOf(suites, test), Name: test.Name, File: file, Outcome: donav1.TestCase_OUTCOME_PASSED}
	switch failure := cmp.Or(test.Failure, test.Error); {
	case failure != nil:
		c.Outcome, c.Message = donav1.TestCase_OUTCOME_FAILED, messageOf(failure)
		c.IsError = test.Failure == nil || slices.Contains(hookFailures, failure.Type)
	case test.Skipped != nil:
		c.Outcome, c.Message = donav1.TestCase_OUTCOME_SKIPPED, skipReasonOf(test.Skipped)
	case slices.Contains([]string{"notrun", "skipped", "disabled"}, test.Status):
		c.Outcome = donav1.TestCase_OUTCOME_SKIPPED
	}
	if last := len(cases) - 1; last >= 0 && slices.Contains(suites, "pytest") {
		if cases[last].Suite == c.Suite && cases[last].Name == c.Name {
			if c.IsError && cases[last].Outcome == donav1.TestCase_OUTCOME_FAILED {
				return cases
			}
			cases = cases[:last]
		}
	}
	return append(cases, c)
}

// suiteOf joins the nested suites and the class. Most runners repeat the suite or the name as the
// class, in a spelling of their own, and node --test writes "test" outside a suite.
func suiteOf(suites []string, test *junit.Testcase) string {
	path := slices.DeleteFunc(slices.Clone(suites), func(name string) bool { return name == "" })
	class := letters(test.Classname)
	if len(path) == 1 && class != "" && slices.Contains(runnerSuites, path[0]) {
		return test.Classname
	}
	isRepeated := strings.Contains(letters(strings.Join(path, "")+test.Name), class)
	if !isRepeated && class != "test" {
		path = append(path, test.Classname)
	}
	return strings.Join(path, releasetests.Separator)
}

// letters returns a text's letters and digits, in lowercase.
func letters(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsLetter(r) || unicode.IsDigit(r) {
			return unicode.ToLower(r)
		}
		return -1
	}, text)
}

func skipReasonOf(skip *junit.Result) string {
	if skip.Message == "true" { // node --test, without a reason
		return ""
	}
	return goProgress.ReplaceAllString(cmp.Or(skip.Message, skip.Data), "")
}

// messageOf returns a failure's summary and its details, without stack frames and the runner's boilerplate.
func messageOf(failure *junit.Result) string {
	summary, details := strings.TrimSpace(failure.Message), strings.TrimSpace(stackFrame.ReplaceAllString(failure.Data, ""))
	firstLine, _, _ := strings.Cut(details, "\n")
	switch {
	case summary == "Failed" && goProgress.MatchString(details):
		return strings.TrimSpace(goProgress.ReplaceAllString(details, ""))
	case summary != "" && newmanDetails.MatchString(details):
		return summary
	case strings.Contains(firstLine, summary):
		return details
	}
	return strings.TrimSpace(summary + "\n" + details)
}
