//go:build linux

package cli

import (
	"regexp"
	"strings"
	"testing"
)

var replacedFile = regexp.MustCompile("(?s)Replace `([^`]+)`:\n\n```go\n(.*?)```")

// TestPluginTutorial follows the first release, and then adds a plugin of each kind to its site.
func TestPluginTutorial(t *testing.T) {
	s := newSandbox(t, "python3", "curl", "go", "make", "script", "stty")
	s.setenv("MAKEFLAGS=GOFLAGS= CGO_ENABLED=") // reuses the build cache
	example, _, found := strings.Cut(s.page("PLUGINS.md"), "\nThe example ends here.")
	if !found {
		t.Fatal("PLUGINS.md does not mark the end of its example")
	}
	example = replacedFile.ReplaceAllString(example, "\n```sh\ncat >$1 <<'EOF'\n${2}EOF\n```")
	const stop = "\n```sh\nkill $(jobs -pr); wait\n```\n"
	s.RunOnTerminal("release.md and PLUGINS.md", s.page("docs/releases/first.md")+example+stop)
}
