//go:build linux

package shell

import (
	"regexp"
	"strings"
	"testing"
)

var shownFile = regexp.MustCompile("(?ms)(?:Save this as|Replace) `([^`]+)`:\n\n```\\w+\n(.*?)^```")

// WithFiles returns a page in which commands save the files that it shows.
func WithFiles(page string) string {
	return shownFile.ReplaceAllString(page, "\n```sh\nmkdir -p $$(dirname $1); cat >$1 <<'EOF'\n${2}EOF\n```")
}

// TextUnder returns the text under a second-level heading of a page.
func TextUnder(t testing.TB, page, heading string) string {
	t.Helper()
	_, text, found := strings.Cut(page, "\n## "+heading+"\n")
	if !found {
		title, _, _ := strings.Cut(page, "\n")
		t.Fatalf("the page %q has no section %q", title, heading)
	}
	text, _, _ = strings.Cut(text, "\n## ")
	return text
}

// WithSDK returns a page whose Go programs import the SDK from a checkout, given by its absolute path.
func (s *Sandbox) WithSDK(page, checkout string) string {
	// The checkout's own modules are in the cache, so the commands require no network. Like the guide's
	// go mod tidy, this one also fetches what the tests of those modules import.
	modules := strings.TrimSpace(s.Sh("go -C %q mod tidy -diff >&2; go env GOMODCACHE", checkout))
	s.Export("GOPROXY=file://"+modules+"/cache/download", "GOSUMDB=off", "XDG_STATE_HOME="+s.Path("state"))
	return strings.ReplaceAll(page, "/path/to/dodona", checkout)
}
