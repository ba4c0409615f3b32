// Package hostplugins tests how a dona-host process finds, attaches, pins and upgrades
// external plugins.
package hostplugins

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/process/spawn"
	"github.com/dodona-project/dodona/internal/testing/e2e/ledger"
	"github.com/dodona-project/dodona/internal/testing/e2e/workload"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A plugin added to the directory is used without a restart. A file that is not a
// plugin is listed with the reason, and the host still exits cleanly.
func TestPluginIsDroppedIn(t *testing.T) {
	systest.Long(t)
	pluginDir := t.TempDir()
	broken := pluginPath(t, pluginDir, "broken")
	systest.Must(t, os.WriteFile(broken, []byte("no plugin\n"), 0o755))

	h := systest.NewHost(t)
	h.Env = []string{"DONA_PLUGIN_DIR=" + pluginDir}
	h.Serve()
	conn := h.Dial()
	client := donav1.NewControlPlaneClient(conn)
	ctx := t.Context()
	workload.StartFleet(ctx, t, client, "v1", 2)
	systest.Until(t, "the broken one to be shown", func() bool {
		s := workload.Plugin(t, conn, "unknown", "broken")
		return s.GetState() == "rejected" && strings.Contains(s.GetReason(), broken) && strings.Contains(s.GetReason(), "exec format error")
	})
	choose := func() error {
		_, err := client.SetServicePolicy(ctx, &donav1.SetServicePolicyRequest{Service: "web", Strategy: "strategy-new"})
		return err
	}
	if err := choose(); status.Code(err) != codes.InvalidArgument {
		t.Fatalf("a strategy that is not there: %v", err)
	}
	writeTestPlugin(t, pluginPath(t, pluginDir, "strategy-new"), "strategy-new", "1.0.0")
	systest.Until(t, "the new strategy to be accepted", func() bool { return choose() == nil })
	systest.Until(t, "the plugin's plan", func() bool {
		s, err := client.GetStatus(ctx, &donav1.GetStatusRequest{Service: "web"})
		return err == nil && s.GetConfig().GetPlan().GetStrategy() == "strategy-new" && len(s.GetConfig().GetEndpoints()) == 2
	})
	s := workload.Plugin(t, conn, "strategy", "strategy-new")
	if s.GetState() != "ready" || s.GetSource() != "file" || s.GetVersion() != "1.0.0" || s.GetPid() == 0 {
		t.Errorf("the plugin is %v", s)
	}
	if code := h.StopWith(syscall.SIGTERM); code != 0 {
		t.Errorf("exit code %d", code)
	}
	if spawn.Alive(int(s.GetPid())) {
		t.Error("the plugin lives")
	}
	ledger.Verify(t, h)
}

// pluginPath creates the directory of a plugin's version 1.0.0 and returns its file name.
func pluginPath(t *testing.T, dir, name string) string {
	t.Helper()
	path := filepath.Join(dir, name, "1.0.0", runtime.GOOS+"_"+runtime.GOARCH, name)
	systest.Must(t, os.MkdirAll(filepath.Dir(path), 0o755))
	return path
}

// writeTestPlugin writes a copy of the test plugin that reports the given name and
// version.
func writeTestPlugin(t *testing.T, path, name, version string) {
	t.Helper()
	program, err := os.ReadFile(systest.Build(t, "plugins/external/testdata/plugin"))
	systest.Must(t, err)
	systest.Must(t, os.WriteFile(path+".new", fmt.Appendf(program, "\nDONA %s %s\n", name, version), 0o755))
	systest.Must(t, os.Rename(path+".new", path))
}

// A missing plugin directory is a configuration error, and nothing is created.
func TestPluginDirectoryIsRefused(t *testing.T) {
	systest.Long(t)
	h := systest.NewHost(t)
	h.Env = []string{"DONA_PLUGIN_DIR=/nonexistent/plugins"}
	stderr, code := h.RunToExit()
	if code != systest.ExitConfig || !strings.Contains(stderr, "DONA_PLUGIN_DIR: plugins.dir: cannot use \"/nonexistent/plugins\": no such file or directory") {
		t.Errorf("exit code %d: %s", code, stderr)
	}
	if _, err := os.Stat(h.DataDir); !os.IsNotExist(err) {
		t.Errorf("a data directory was made: %v", err)
	}
}

// A host that is killed while it inspects a plugin file leaves no process, even in
// another session, and no directory.
func TestKillWhileAFileIsAsked(t *testing.T) {
	systest.Long(t)
	if runtime.GOOS != "linux" {
		t.Skip("children that left their group are found on Linux only")
	}
	pluginDir, mark := t.TempDir(), filepath.Join(t.TempDir(), "mark")
	path := pluginPath(t, pluginDir, "forks")
	script := "#!/bin/sh\nsleep 600 &\none=$!\nsetsid sleep 600 &\necho $$ $one $! \"$HOME\" >" + mark + ".part\nmv " + mark + ".part " + mark + "\nwait\n"
	systest.Must(t, os.WriteFile(path, []byte(script), 0o755))
	h := systest.NewHost(t)
	h.Env = []string{"DONA_PLUGIN_DIR=" + pluginDir}
	h.Launch()
	var words []string
	systest.Until(t, "the file to be started", func() bool {
		text, _ := os.ReadFile(mark)
		words = strings.Fields(string(text))
		return len(words) == 4
	})
	h.StopWith(syscall.SIGKILL) // the host alone, not its process group
	for _, word := range words[:3] {
		pid, err := strconv.Atoi(word)
		systest.Must(t, err)
		systest.Until(t, "process "+word+" to end", func() bool { return !spawn.Alive(pid) })
	}
	systest.Until(t, "its directory to go", func() bool { _, err := os.Stat(words[3]); return os.IsNotExist(err) })
}

// Files that never complete the handshake delay neither startup nor shutdown.
func TestFilesThatHangDoNotHoldUpTheHost(t *testing.T) {
	systest.Long(t)
	const files = 40
	pluginDir, started := t.TempDir(), filepath.Join(t.TempDir(), "started")
	for i := range files {
		script := "#!/bin/sh\nprintf x >>" + started + "\nexec sleep 600\n"
		systest.Must(t, os.WriteFile(pluginPath(t, pluginDir, "hangs-"+strconv.Itoa(i)), []byte(script), 0o755))
	}
	h := systest.NewHost(t)
	h.Env = []string{"DONA_PLUGIN_DIR=" + pluginDir}
	h.Serve()
	systest.Eventually(t, func() error { _, err := os.Stat(started); return err })
	if code := h.StopWith(syscall.SIGTERM); code != 0 {
		t.Errorf("exit code %d", code)
	}
	// The host starts a few files at a time, and waits for each until a timeout.
	if marks, err := os.ReadFile(started); err != nil || len(marks) >= files {
		t.Errorf("the host started and stopped only after trying %d of %d files: %v", len(marks), files, err)
	}
}
