//go:build linux

package console

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// consoleSandbox returns a sandbox for browser tests, which start their own host and share one Chromium.
func consoleSandbox(t *testing.T) *sandbox {
	s := newSandbox(t, "chromium", "node", "npm")
	web := s.Checkout("host/console")
	if _, err := os.Stat(filepath.Join(web, "node_modules/playwright-core")); err != nil {
		t.Skip("missing tool: playwright-core")
	}
	s.Export("TEST_WEB="+web, "TEST_PROXY="+s.Address())
	return s
}

func TestConsole(t *testing.T) {
	s := consoleSandbox(t)
	plugin := systest.Build(t, "internal/testing/e2e/console/testdata/markup")
	s.Export("TEST_PLUGIN="+plugin, "TEST_OFREP="+s.NodePackages("internal/testing/e2e/api/testdata/flags"))
	t.Log(s.Sh(`node --test-reporter=spec "$TEST_WEB/test/console.test.js"`))
}

// TestConsoleResidency compares the console's verdict and picture with those of the report that it downloads.
func TestConsoleResidency(t *testing.T) {
	s := consoleSandbox(t)
	t.Log(s.Sh(`node --test-reporter=spec "$TEST_WEB/test/residency.test.js"`))
}

// TestConsoleSummary chooses the actions of a release's summary, and checks their effect and audit entries.
func TestConsoleSummary(t *testing.T) {
	s := consoleSandbox(t)
	t.Log(s.Sh(`node --test-reporter=spec "$TEST_WEB/test/summary.test.js"`))
}

// TestConsoleManyServices opens the overview when only the last of many services needs attention.
func TestConsoleManyServices(t *testing.T) {
	s := consoleSandbox(t)
	t.Log(s.Sh(`node --test-reporter=spec "$TEST_WEB/test/many-services.test.js"`))
}

// TestConsoleServices checks the order of services and panels, and the colours of versions.
func TestConsoleServices(t *testing.T) {
	s := consoleSandbox(t)
	t.Log(s.Sh(`node --test-reporter=spec "$TEST_WEB/test/services.test.js"`))
}

// TestConsoleHistory checks what the console says after a release has ended, and reads a plugin's log.
func TestConsoleHistory(t *testing.T) {
	s := consoleSandbox(t)
	s.Export("TEST_PLUGIN=" + systest.Build(t, "internal/testing/e2e/console/testdata/markup"))
	t.Log(s.Sh(`node --test-reporter=spec "$TEST_WEB/test/history.test.js"`))
}

// TestConsoleEgress reads a pool's traffic, bans and members while real requests pass through its gateways.
func TestConsoleEgress(t *testing.T) {
	s := consoleSandbox(t)
	t.Log(s.Sh(`node --test-reporter=spec "$TEST_WEB/test/egress.test.js"`))
}

// TestConsoleAlarms clears alarms in the console of one of two hosts on Redis.
func TestConsoleAlarms(t *testing.T) {
	s := consoleSandbox(t)
	s.Export("TEST_REDIS="+s.StartRedisForCommands().Address, "TEST_PLUGIN="+systest.Build(t, "internal/testing/e2e/console/testdata/fragile"),
		"TEST_OTHER_GRPC="+s.Address(), "TEST_OTHER_HTTP="+s.Address(), "TEST_OTHER_BOOTSTRAP="+s.Address())
	t.Log(s.Sh(`node --test-reporter=spec "$TEST_WEB/test/alarms.test.js"`))
}

// TestConsoleEvidence reads a plugin's evidence, and accepts its difference.
func TestConsoleEvidence(t *testing.T) {
	s := consoleSandbox(t)
	s.Export("TEST_PLUGIN=" + systest.Build(t, "internal/testing/e2e/checks/testdata/journey"))
	t.Log(s.Sh(`node --test-reporter=spec "$TEST_WEB/test/evidence.test.js"`))
}
