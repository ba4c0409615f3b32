// Package testrun runs the command of --test against the old and the new version, and reads its JUnit
// reports. dona run and dona compare call it, and package releasetests compares the results.
package testrun

import (
	"crypto/rand"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"
)

const maxCommand = 8 << 10

// placeholder also matches a shell's ${url}, which has no value here and so stays as it is.
var placeholder = regexp.MustCompile(`\$?\{(?:url|report|run)\}`)

// CheckCommand rejects a command that cannot give a result. The error does not quote it, because it may
// have a password.
func CheckCommand(command string) error {
	found := placeholder.FindAllString(command, -1)
	switch {
	case len(command) > maxCommand:
		return fmt.Errorf("must be at most %d bytes, got %d; move it into a script", maxCommand, len(command))
	case !utf8.ValidString(command):
		return errors.New("must be UTF-8 text")
	case !slices.Contains(found, "{url}"), !slices.Contains(found, "{report}"):
		return errors.New("must contain {url}, the version to test, and {report}, the path of its JUnit report, as in 'BASE_URL={url} pytest --junitxml={report}'")
	}
	return nil
}

// values are what the placeholders of one run stand for. None has a character that a shell interprets,
// so they mean the same with any quotes around them.
type values struct{ url, report, run string }

// newRunID returns lowercase letters and digits, which suit a user name or an email address.
func newRunID() string { return "r" + strings.ToLower(rand.Text()[:9]) }

func (v values) expand(command string) string {
	replacer := strings.NewReplacer("{url}", v.url, "{report}", v.report, "{run}", v.run)
	return placeholder.ReplaceAllStringFunc(command, func(match string) string {
		if match[0] == '$' {
			return match
		}
		return replacer.Replace(match)
	})
}

// restorer puts the placeholders back, so that a test has the same name in every run.
func (v values) restorer() *strings.Replacer {
	address := strings.TrimPrefix(v.url, "http://")
	return strings.NewReplacer(
		v.url, "{url}", url.QueryEscape(v.url), "{url}", address, "{url}", url.QueryEscape(address), "{url}",
		v.report, "{report}", v.run, "{run}", strings.ToUpper(v.run), "{run}", "R"+v.run[1:], "{run}",
	)
}
