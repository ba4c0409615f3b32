//go:build linux

package cli

import "testing"

func TestProxyGuide(t *testing.T) {
	newSandbox(t, "python3", "curl").runWalkthrough("docs/services/proxy.md", "Route requests")
}
