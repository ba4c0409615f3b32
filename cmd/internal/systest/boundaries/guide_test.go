//go:build linux

package boundaries

import (
	"testing"

	"github.com/dodona-project/dodona/cmd/internal/systest/shell"
)

func TestGuide(t *testing.T) {
	const page = "docs/guides/residency.md"
	s := shell.New(t, "python3", "curl", "script", "stty")
	s.RunOnTerminal(page, s.Page(page))
}
