package hostplugins

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/dodona-project/dodona/internal/process/spawn"
	"github.com/dodona-project/dodona/internal/testing/e2e/ledger"
	"github.com/dodona-project/dodona/internal/testing/e2e/workload"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A development host uses a plugin that was started separately, as under a debugger.
// The plugin can pause for longer than the call timeout and outlives the host. When it
// exits, the host keeps the last plan.
func TestAttachedPlugin(t *testing.T) {
	systest.Long(t)
	h := systest.NewHost(t)
	attached := h.System.Path("strategy-attached")
	writeTestPlugin(t, attached, "strategy-attached", "1.2.3")
	plugin := h.System.Start("plugin", nil, attached, "--attach")
	var flag string
	systest.Until(t, "the plugin to print its flag", func() (complete bool) {
		_, flag, _ = strings.Cut(plugin.Output(), "dona-host --dev --attach ")
		flag, _, complete = strings.Cut(flag, "\n")
		return complete
	})
	if !strings.HasPrefix(flag, "strategy/strategy-attached=/") {
		t.Fatalf("it prints the flag %q", flag)
	}

	h.Flags = append(h.Flags, "--attach", flag)
	h.Serve()
	conn := h.Dial()
	client := donav1.NewControlPlaneClient(conn)
	ctx := t.Context()
	workload.StartFleet(ctx, t, client, "v1", 2)
	_, err := client.SetServicePolicy(ctx, &donav1.SetServicePolicyRequest{Service: "web", Strategy: "strategy-attached"})
	systest.Must(t, err)
	planned := func() bool {
		s, err := client.GetStatus(ctx, &donav1.GetStatusRequest{Service: "web"})
		return err == nil && s.GetConfig().GetPlan().GetStrategy() == "strategy-attached"
	}
	systest.Until(t, "the plugin's plan", planned)
	status := func() *donav1.PluginStatus { return workload.Plugin(t, conn, "strategy", "strategy-attached") }
	if s := status(); s.GetState() != "ready" || s.GetSource() != "attached" || s.GetPid() != 0 {
		t.Errorf("the plugin is %v", s)
	}
	// At a breakpoint, calls time out, but the plugin is not replaced.
	plugin.Signal(syscall.SIGSTOP)
	late := 0
	for variant := range 100 { // each new endpoint requires a new plan
		if late >= 4 {
			break
		}
		workload.StartFleet(ctx, t, client, fmt.Sprint("w", variant), 1)
		systest.Until(t, "a call to be late", func() bool {
			now := lateCalls(h)
			grown := now > late
			late = max(now, late)
			return grown
		})
	}
	plugin.Signal(syscall.SIGCONT)
	systest.Until(t, "the plugin to be ready after its pause", func() bool { return status().GetState() == "ready" && planned() })
	if s := status(); s.GetStarts() != 1 || s.GetExits() != 0 {
		t.Errorf("after its pause, the plugin is %v", s)
	}
	if code := h.StopWith(syscall.SIGTERM); code != 0 {
		t.Errorf("exit code %d", code)
	}
	if !spawn.Alive(plugin.PID()) {
		t.Fatal("the plugin ended with the host")
	}
	// The next host uses the same process.
	h.Serve()
	systest.Until(t, "the plugin's plan from the next host", planned)
	plugin.Kill()
	systest.Until(t, "the host to see that it is gone", func() bool { return status().GetState() == "backoff" })
	if !planned() {
		t.Error("the last good plan is gone")
	}
	h.Kill()
	ledger.Verify(t, h)
}

// lateCalls counts the calls to the plugin that timed out.
func lateCalls(h *systest.Host) (n int) {
	_, text := h.Get("/metrics")
	if m := regexp.MustCompile(`dona_plugin_call_seconds_count\{.*outcome="deadline".*plugin="strategy-attached".*\} (\d+)`).FindStringSubmatch(text); m != nil {
		n, _ = strconv.Atoi(m[1])
	}
	return n
}
