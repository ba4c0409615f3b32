// Package rollouts tests canary rollouts and deployments on a dona-host process, with
// failing analysis providers, crashes and a full store.
package rollouts

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"syscall"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/e2e/ledger"
	"github.com/dodona-project/dodona/internal/testing/e2e/workload"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// When the analysis plugin is killed, its result is missing. The rollout holds with a
// reason and unchanged weights, and resumes when the plugin has restarted.
func TestAnalysisDies(t *testing.T) {
	systest.Long(t)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_, _ = fmt.Fprintf(w, `{"status":"success","data":{"resultType":"vector","result":[{"metric":{},"value":[%d,"0.25"]}]}}`, time.Now().Unix())
	}))
	t.Cleanup(server.Close)
	h := systest.NewHost(t)
	h.Env = []string{"DONA_PLUGINS_BACKOFF_MIN=4s"} // longer than a step
	h.Serve()
	c := workload.StartCanary(t, h, &donav1.StartRolloutRequest{
		Steps: []uint32{20, 40, 60, 80, 100}, StepSeconds: 1, MaxErrorPercent: 10, MinRequests: 1, // enough steps for a late kill
		Analysis: []*donav1.AnalysisQuery{{Name: "latency", PrometheusUrl: server.URL, Query: "p99", MaxValue: 1}},
	})
	systest.Until(t, "the first step to pass", func() bool { return c.Status().GetRollout().GetStepIndex() >= 1 })
	pid := workload.Plugin(t, c.Conn, "analysis", "prometheus").GetPid()
	if pid == 0 {
		t.Fatal("the analysis plugin has no process")
	}
	systest.Must(t, syscall.Kill(int(pid), syscall.SIGKILL))
	held := c.Await(donav1.RolloutStatus_STATE_HOLDING)
	if a := workload.Analysis(held); a.GetVerdict() != donav1.Verdict_VERDICT_MISSING || a.GetDetail() == "" {
		t.Errorf("the rollout holds with %v", a)
	}
	if state := workload.Plugin(t, c.Conn, "analysis", "prometheus").GetState(); state == "ready" {
		t.Errorf("the plugin is %s again before it was needed; the test saw no absence", state)
	}
	systest.Until(t, "the rollout to resume", func() bool {
		s := c.Status()
		if s.GetRollout().GetState() == donav1.RolloutStatus_STATE_HOLDING && workload.CanaryPercent(s) != workload.CanaryPercent(held) {
			t.Fatalf("the weights moved from %d to %d %% while it holds", workload.CanaryPercent(held), workload.CanaryPercent(s))
		}
		return s.GetRollout().GetState() != donav1.RolloutStatus_STATE_HOLDING
	})
	if s := workload.Plugin(t, c.Conn, "analysis", "prometheus"); s.GetState() != "ready" || s.GetPid() == pid {
		t.Errorf("the rollout resumed with the plugin %v", s)
	}
	c.Await(donav1.RolloutStatus_STATE_PROMOTED)
	h.Kill()
	l := ledger.Verify(t, h)
	if n := l.Rollouts[l.Newest]; n.State != donav1.RolloutStatus_STATE_PROMOTED || n.Entries < 6 {
		t.Errorf("the audit log has %+v, want start, steps, hold, resume and promote", n)
	}
}

// After a kill, a rollout continues from its step with the elapsed time kept. A paused
// rollout stays paused.
func TestRolloutOutlivesTheHost(t *testing.T) {
	systest.Long(t)
	h := systest.NewHost(t)
	h.Serve()
	c := workload.StartCanary(t, h, &donav1.StartRolloutRequest{Steps: []uint32{30, 100}, StepSeconds: 2, MaxErrorPercent: 10, MinRequests: 1})
	before := c.Await(donav1.RolloutStatus_STATE_PROGRESSING)
	h.Kill()
	ledger.Verify(t, h)
	h.Serve()
	var after *donav1.StatusReply
	systest.Until(t, "the status after kill -9", func() bool { after = c.Status(); return after != nil })
	if a, b := after.Rollout, before.Rollout; a.Id != b.Id || a.StepIndex < b.StepIndex || workload.CanaryPercent(after) < 30 {
		t.Errorf("the rollout was %v, and is %v with %d %% after kill -9", b, a, workload.CanaryPercent(after))
	}
	_, err := c.Client.ControlRollout(t.Context(), &donav1.ControlRolloutRequest{Service: "web", Action: donav1.ControlRolloutRequest_ACTION_PAUSE, Reason: "lunch"})
	systest.Must(t, err)
	paused := c.Status()
	h.Kill()
	h.Serve()
	systest.Until(t, "the status after kill -9", func() bool { after = c.Status(); return after != nil })
	if a, b := after.Rollout, paused.Rollout; a.State != donav1.RolloutStatus_STATE_PAUSED || a.StepIndex != b.StepIndex || a.DwellMs != b.DwellMs || workload.CanaryPercent(after) != workload.CanaryPercent(paused) {
		t.Errorf("the paused rollout was %v, and is %v after kill -9", b, a)
	}
	_, err = c.Client.ControlRollout(t.Context(), &donav1.ControlRolloutRequest{Service: "web", Action: donav1.ControlRolloutRequest_ACTION_RESUME})
	systest.Must(t, err)
	if s := c.Await(donav1.RolloutStatus_STATE_PROMOTED); workload.CanaryPercent(s) != 100 || s.Rollout.Id != before.Rollout.Id {
		t.Errorf("it ended as %v with %d %%", s.Rollout, workload.CanaryPercent(s))
	}
	h.Kill()
	ledger.Verify(t, h)
}
