//go:build linux

package e2e

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/dodona-project/dodona/host/spawn/spawntest"
)

// TestConsole runs the browser tests, which start their own host and share one Chromium.
func TestConsole(t *testing.T) {
	s := newSandbox(t, "chromium", "node")
	web, err := filepath.Abs("../../../../host/console")
	s.must(err)
	if _, err := os.Stat(filepath.Join(web, "node_modules/playwright-core")); err != nil {
		t.Skip("missing tool: playwright-core")
	}
	plugin := filepath.Join(spawntest.Build(t, "cmd/dona/internal/e2e/testdata/markup"), "markup")
	s.run.Env = append(s.run.Env, "TEST_WEB="+web, "TEST_PLUGIN="+plugin, "TEST_PROXY="+s.freeAddress())
	t.Log(s.sh(`node --test-reporter=spec "$TEST_WEB/test/console.test.js"`))
}
