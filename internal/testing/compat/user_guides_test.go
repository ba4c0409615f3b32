//go:build compat

package compat

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
)

var (
	shownOutput   = regexp.MustCompile("(?ms)^```text\n.*?^```")
	printsComment = regexp.MustCompile(`(?m)# prints .+?(?: and (exits 1))?$`)
)

// An effect checks what a guide has achieved, because a command can exit with 0 and no longer do its job.
// It expects only what applications print, status codes and JSON, and never Dodona's text for people.
type effect struct {
	after  string // occurs once in the guide, on the last line of a command
	script string // runs after that line, with the comments of package transcript
}

// prints returns a script that requires text in the output of a command.
func prints(text, command string) string { return fmt.Sprintf("%s   # prints %s\n", command, text) }

// soonPrints is prints for a change that takes time to arrive.
func soonPrints(text, command string) string {
	return fmt.Sprintf("%s || true   # repeat until it shows %q\n", "{ "+command+"; }", text) + prints(text, command)
}

// releasedPages returns pages of the previous release's manual, each of which continues the one before it.
func releasedPages(t *testing.T, names ...string) string {
	t.Helper()
	var text strings.Builder
	for _, name := range names {
		text.WriteString(released.page(t, name))
	}
	return text.String()
}

// expecting replaces the output that a guide promises, which is mostly text for people, with effects.
// The guide's exit codes still count.
func expecting(t *testing.T, guide string, effects ...effect) string {
	t.Helper()
	guide = shownOutput.ReplaceAllString(shell.WithFiles(guide), "```text\n...\n```")
	guide = printsComment.ReplaceAllString(guide, "# $1")
	for _, e := range effects {
		if n := strings.Count(guide, e.after); n != 1 {
			t.Fatalf("the guide has %q %d times, want once", e.after, n)
		}
		before, rest, _ := strings.Cut(guide, e.after)
		endOfLine, rest, _ := strings.Cut(rest, "\n")
		guide = before + e.after + endOfLine + "\n" + e.script + rest
	}
	return guide
}

// newReader returns a sandbox with the current programs, and the tools that every guide requires.
func newReader(t *testing.T, tools ...string) *shell.Sandbox {
	return shell.New(t, append(tools, "python3", "curl", "script", "stty")...)
}

// followReleased runs the commands of a guide, changing only the ports.
func followReleased(s *shell.Sandbox, guide string) {
	s.Helper()
	if !shell.Block.MatchString(guide) {
		s.Fatal("found no commands")
	}
	const end = "\n```sh\necho finished # prints finished\n```\n"
	s.RunOnTerminal(s.Name(), strings.ReplaceAll(guide, "127.0.0.1:7602", "$DONA_HTTP_LISTEN")+end)
}

// TestReleasedGuides follows the previous release's guides that require no further setup.
func TestReleasedGuides(t *testing.T) {
	t.Parallel()
	for name, guide := range map[string]string{
		"release":   releasedPages(t, "docs/releases/first.md", "docs/releases/how-it-decides.md"),
		"failures":  released.page(t, "docs/releases/failures.md"),
		"residency": released.page(t, "docs/services/residency.md"),
		"health":    released.page(t, "docs/services/health.md"),
		"flags":     released.page(t, "docs/services/flags.md"),
		"files":     released.page(t, "docs/services/files.md"),
		"proxy":     shell.TextUnder(t, released.page(t, "docs/services/proxy.md"), "Route requests"),
	} {
		t.Run(name, func(t *testing.T) { followReleased(newReader(t), expecting(t, guide)) })
	}
}
