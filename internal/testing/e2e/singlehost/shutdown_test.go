package singlehost

import (
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"google.golang.org/grpc"

	"github.com/dodona-project/dodona/internal/process/spawn"
	"github.com/dodona-project/dodona/internal/testing/e2e/ledger"
	"github.com/dodona-project/dodona/internal/testing/e2e/workload"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A host under load exits with the code for the signal and leaves no process, socket
// or directory. No client sees an error.
func TestStopUnderLoad(t *testing.T) {
	systest.Long(t)
	h := systest.NewHost(t)
	h.Serve()
	tr := workload.StartTraffic(t, h, workload.Load{Endpoints: 10, Flags: 4, Watchers: 6})
	tr.Watchers.AwaitEndpoints(t, 20)
	tr.StartDeciding(h)
	for _, stop := range []struct {
		signal syscall.Signal
		code   int
	}{{syscall.SIGTERM, 0}, {syscall.SIGINT, systest.ExitInterrupted}} {
		group := children(t, h)
		tr.AwaitRollouts(1)
		code := h.StopWith(stop.signal)
		if code != stop.code {
			t.Errorf("%v ends the host with %d, want %d", stop.signal, code, stop.code)
		}
		for _, pid := range group {
			if spawn.Alive(pid) {
				t.Errorf("%v: process %d of the host is still there", stop.signal, pid)
			}
		}
		if left := pluginFiles(t, h); len(left) > 0 {
			t.Errorf("%v: left are %v", stop.signal, left)
		}
		if _, err := os.Stat(filepath.Join(h.DataDir, "host.json")); err == nil {
			t.Errorf("%v: host.json was not removed", stop.signal)
		}
		tr.Verify(ledger.Verify(t, h))
		h.Serve()
		tr.Watchers.AwaitEndpoints(t, 20)
	}
	tr.Stop()
}

// A killed plugin is restarted, and a killed host leaves no plugin behind.
func TestPluginsDieWithTheHost(t *testing.T) {
	systest.Long(t)
	h := systest.NewHost(t)
	h.Serve()
	ctx := t.Context()
	conn := h.Dial()
	workload.StartFleet(ctx, t, donav1.NewControlPlaneClient(conn), "v1", 3)
	plan := func() *donav1.StatusReply {
		s, _ := donav1.NewControlPlaneClient(conn).GetStatus(ctx, &donav1.GetStatusRequest{Service: "web"})
		return s
	}
	systest.Until(t, "a plan", func() bool { return plan().GetConfig().GetPlan().GetStrategy() == "least-connections" })
	first := pluginPIDs(t, conn)
	if len(first) != 1 {
		t.Fatalf("the plugins are %v", first)
	}
	systest.Must(t, syscall.Kill(first[0], syscall.SIGKILL))
	systest.Until(t, "the plugin to come back", func() bool {
		if s := plan(); s.GetConfig().GetPlan().GetStrategy() != "least-connections" {
			t.Fatalf("the plan is %v while the plugin is down", s.GetConfig().GetPlan())
		}
		now := pluginPIDs(t, conn)
		return len(now) == 1 && now[0] != first[0]
	})
	group := children(t, h)
	if len(group) < 3 || len(pluginFiles(t, h)) == 0 { // the plugin twice, and the watchdog
		t.Fatalf("the host has the processes %v and the directories %v", group, pluginFiles(t, h))
	}
	h.StopWith(syscall.SIGKILL) // the host alone, not its process group
	systest.Until(t, "every process of the host to end", func() bool { return !slices.ContainsFunc(group, spawn.Alive) })
	systest.Until(t, "the sockets and directories of the plugins to go", func() bool { return len(pluginFiles(t, h)) == 0 })
}

// pluginFiles lists the sockets and directories of a host's plugins.
func pluginFiles(t *testing.T, h *systest.Host) []string {
	t.Helper()
	files, err := filepath.Glob(h.System.Path("t", "*", "*")) // the system's TMPDIR
	systest.Must(t, err)
	return files
}

func pluginPIDs(t *testing.T, conn *grpc.ClientConn) (pids []int) {
	t.Helper()
	for _, s := range workload.Plugins(t, conn) {
		if s.Pid > 0 {
			pids = append(pids, int(s.Pid))
		}
	}
	return pids
}

// children waits for a plugin, and returns the plugins and all descendants of a host.
func children(t *testing.T, h *systest.Host) (pids []int) {
	t.Helper()
	conn := h.Dial()
	systest.Until(t, "a plugin", func() bool { pids = pluginPIDs(t, conn); return len(pids) > 0 })
	return append(pids, h.Descendants()...)
}
