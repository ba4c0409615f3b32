//go:build linux

package guides

import "testing"

func TestProxyGuide(t *testing.T) {
	newSandbox(t, "python3", "curl").RunSection("docs/services/proxy.md", "Route requests")
}
