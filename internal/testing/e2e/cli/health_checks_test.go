//go:build linux

package cli

import "testing"

func TestHealthChecksGuide(t *testing.T) {
	newSandbox(t, "python3").runWalkthrough("docs/services/health.md", "")
}
