//go:build linux

package guides

import (
	"strings"
	"testing"
)

func TestSettingsPageExample(t *testing.T) {
	const page = "docs/reference/settings.md"
	s := newSandbox(t)
	s.StartMTLSHost()
	s.Write("web.yaml", s.CodeBlock(page, "yaml"))
	command, want, _ := strings.Cut(strings.TrimPrefix(s.CodeBlock(page, "console"), "$ "), "\n")
	if got := s.Sh("%s", command); strings.TrimSpace(got) != strings.TrimSpace(want) {
		t.Errorf("%s printed\n%s\nbut the page shows\n%s", command, got, want)
	}
}
