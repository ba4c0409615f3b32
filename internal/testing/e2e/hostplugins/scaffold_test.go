package hostplugins

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/ledger"
	"github.com/dodona-project/dodona/internal/testing/e2e/workload"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A plugin is generated outside the repository, built, tested, installed and pinned. A
// running production host finds it and uses it for a rollout without a restart.
func TestPluginFromNothingToARollout(t *testing.T) {
	systest.Long(t)
	h, dona := startProductionHost(t, "")
	dona("new", "analysis", "my-check")
	project := h.System.Path("my-check")
	if out, err := exec.Command("go", "-C", project, "build", "-o", "bin/my-check", ".").CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}
	built := filepath.Join(project, "bin", "my-check")
	if report := dona("test", "--quick", built); !strings.Contains(report, "analysis/my-check 0.1.0: 14 passed, 0 failed, 0 skipped") {
		t.Errorf("dona plugin test:\n%s", report)
	}

	dona("install", built)
	dona("lock", "my-check")
	conn := h.Dial()
	systest.Until(t, "the host to find the plugin", func() bool {
		return workload.Plugin(t, conn, "analysis", "my-check") != nil
	})
	req := &donav1.StartRolloutRequest{StepSeconds: 3, MaxErrorPercent: 100, MinRequests: 1,
		Analysis: []*donav1.AnalysisQuery{{Name: "latency", Provider: "my-check", MaxValue: 0.5}}}
	for percent := uint32(5); percent <= 100; percent += 5 {
		req.Steps = append(req.Steps, percent)
	}
	c := workload.StartCanary(t, h, req)
	systest.Until(t, "a step that the plugin passes", func() bool {
		s := c.Status()
		a := workload.Analysis(s)
		return s.GetRollout().GetStepIndex() >= 1 && a.GetProvider() == "my-check" && a.GetVerdict() == donav1.Verdict_VERDICT_PASS
	})
	c.Failing.Store(true)
	s := c.Await(donav1.RolloutStatus_STATE_ROLLED_BACK)
	if a := workload.Analysis(s); a.GetProvider() != "my-check" || a.GetVerdict() != donav1.Verdict_VERDICT_BREACH {
		t.Errorf("rolled back by %v: %s", a, s.GetRollout().GetReason())
	}
	h.Kill()
	ledger.Verify(t, h)
}
