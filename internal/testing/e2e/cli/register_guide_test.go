//go:build linux

package cli

import "testing"

func TestRegisterGuide(t *testing.T) {
	newSandbox(t, "python3", "curl", "nginx").runWalkthrough("docs/services/register.md", "")
}
