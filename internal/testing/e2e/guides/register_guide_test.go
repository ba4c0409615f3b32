//go:build linux

package guides

import "testing"

func TestRegisterGuide(t *testing.T) {
	newSandbox(t, "python3", "curl", "nginx").RunSection("docs/services/register.md", "")
}
