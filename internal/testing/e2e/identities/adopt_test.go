package identities

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/dodona-project/dodona/host/store/redis/redistest"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

// An mTLS host that starts on a rewound Redis without its cached CA record has no
// certificate to serve with.
func TestAdoptWithoutARunningHost(t *testing.T) {
	systest.Long(t)
	server := redistest.Start(t, redistest.Safe...)
	h := newSecuredHost(t)
	h.Env = []string{"DONA_STORE=redis://" + server.Addr}
	systest.Must(t, os.Remove(filepath.Join(h.DataDir, "store.db")))
	expect := func(code int, want string, run func(...string) (string, int), args ...string) {
		t.Helper()
		if out, got := run(args...); got != code || !strings.Contains(out, want) {
			t.Fatalf("%q exited with %d, want %d and %q:\n%s", args, got, code, want, out)
		}
	}
	adopt := []string{"adopt", "--config", h.Config, "--reason", "restored from backup"}
	h.Serve()
	expect(0, "", h.dona, "flag", "set", "web", "kept", "--percent", "10", "--variant", "v2")
	server.Do("SAVE")
	expect(0, "", h.dona, "flag", "set", "web", "lost", "--percent", "10", "--variant", "v2")
	expect(systest.ExitRefused, "another host is running", h.donaHost, adopt...)
	h.StopWith(syscall.SIGTERM)
	expect(systest.ExitFailed, "nothing to adopt", h.donaHost, adopt...)
	server.Kill()
	systest.Must(t, os.RemoveAll(filepath.Join(server.Dir, "appendonlydir")))
	systest.Must(t, os.Rename(filepath.Join(server.Dir, "dump.rdb"), filepath.Join(server.Dir, "appendonly.aof")))
	server.Restart()
	if err := os.Remove(filepath.Join(h.DataDir, "authorities.cache")); err != nil { // as after an upgrade
		t.Fatal(err)
	}

	h.Serve()
	h.WaitForOutput("dona-host adopt")
	h.StopWith(syscall.SIGTERM)
	expect(systest.ExitUsage, "--reason is required", h.donaHost, adopt[:3]...)
	expect(0, "adopted", h.donaHost, adopt...)
	h.Serve()
	expect(0, "kept", h.dona, "flag", "list", "web")
	systest.Until(t, "the audit entry", func() bool { return strings.Contains(hostChain(server), "restored from backup") })
	expect(0, "no problems", h.dona, "store", "check")
}
