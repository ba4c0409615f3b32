//go:build linux

package boundaries

import (
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
)

func TestGuide(t *testing.T) {
	const page = "docs/services/residency.md"
	s := shell.New(t, "python3", "curl", "script", "stty")
	const nextStep = "\n## Catch an instance in the wrong region\n"
	start, rest, found := strings.Cut(s.Page(page), nextStep)
	if !found {
		t.Fatalf("%s has no heading %q", page, nextStep)
	}
	s.RunOnTerminal(page+" and README.md", start+s.Section("README.md", "Services and residency")+rest)
}
