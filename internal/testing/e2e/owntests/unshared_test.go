//go:build linux

package owntests

import (
	"slices"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

// nodeCase returns the command for one case of runners/node.test.mjs.
func nodeCase(name string) string {
	return "SHOP_URL={url} CASE=" + name + " node --test --test-reporter junit --test-reporter-destination {report} runners/node.test.mjs"
}

// expectStopped releases a version while visitors arrive, none of whom it may get.
func (s *shop) expectStopped(visit func() string, version, test, detail string) *shell.Process {
	s.Helper()
	p := s.launch(version, test, "")
	systest.Until(s, "the rollback or a visitor of "+version, func() bool {
		exited, _ := p.Exited()
		return strings.Contains(visit(), `"`+version+`"`) || exited
	})
	if slices.Contains(s.received("/visit"), version) {
		s.Fatalf("%s had a visitor", version)
	}
	p.ExpectExit(6)
	s.MustPrint(0, detail, "dona rollout status web")
	return p
}

func TestOnlyAFailureThatStableSharesIsExcused(t *testing.T) {
	s := newShop(t)
	s.startFirst("")
	visit := s.startProxy()

	p := s.expectStopped(visit, "bad-delete", nodeCase("delete"), "1 test passed on v1 until bad-delete had run")
	if !strings.Contains(p.Output(), "use live data") {
		t.Error("the instance does not say that the tests use live data")
	}
	s.expectStopped(visit, "bad-total", nodeCase("subtests"), "the test command exits 0 on v1 and fails on bad-total")
	s.expectRuns("v1", "bad-delete", "v1", "bad-delete", "v1", "bad-total", "v1", "bad-total")

	s.Sh("dona rollout accept web --variant bad-total --difference 'check:tests:(the test command)'")
	s.launch("bad-total", nodeCase("subtests"), "")
	if got := s.awaitPass("bad-total").GetAccepted(); !slices.Equal(got, []string{"(the test command)"}) {
		t.Errorf("the accepted tests are %q", got)
	}
	systest.Until(s, "a visitor of the accepted version", func() bool { return strings.Contains(visit(), `"bad-total"`) })
}

func TestSharedFlakyAndSkippedTestsStopNothing(t *testing.T) {
	s := newShop(t)
	s.startFirst("")
	visit := s.startProxy()
	s.launch("v2", nodeCase("controls"), "")
	systest.Until(s, "a visitor of the healthy version", func() bool { return strings.Contains(visit(), `"v2"`) })
	s.expectRuns("v1", "v2", "v1", "v2")
	s.MustPrint(0, "1 test passes on v1 and v2; 1 fails on both; 1 is flaky; 1 is skipped on both", "dona rollout status web")
	s.MustPrint(0, "SHOP_API_TOKEN is not set", "dona rollout report web")
}
