//go:build linux

package pools

import (
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
)

// TestPoolGuides runs the proxy pool guides with a site and proxies on loopback.
func TestPoolGuides(t *testing.T) {
	for _, name := range []string{"serve", "production", "gateway"} {
		t.Run(name, func(t *testing.T) {
			s := newSandbox(t, "tinyproxy", "curl", "openssl")
			s.RunBlocks(name, s.WithVendor(shell.WithFiles(s.Page("docs/pools/"+name+".md"))))
		})
	}
}
