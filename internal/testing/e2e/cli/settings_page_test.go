//go:build linux

package cli

import (
	"strings"
	"testing"
)

func TestSettingsPageExample(t *testing.T) {
	const page = "docs/reference/settings.md"
	s := newSandbox(t)
	s.startMTLSHost()
	s.Write("web.yaml", s.codeBlock(page, "yaml"))
	command, want, _ := strings.Cut(strings.TrimPrefix(s.codeBlock(page, "console"), "$ "), "\n")
	if got := s.sh("%s", command); strings.TrimSpace(got) != strings.TrimSpace(want) {
		t.Errorf("%s printed\n%s\nbut the page shows\n%s", command, got, want)
	}
}
