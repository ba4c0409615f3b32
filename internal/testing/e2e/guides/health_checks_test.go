//go:build linux

package guides

import "testing"

func TestHealthChecksGuide(t *testing.T) {
	const page = "docs/services/health.md"
	s := newSandbox(t, "python3", "script", "stty")
	s.RunOnTerminal(page, s.Page(page))
}
