package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/dodona-project/dodona/host/store/redis/redistest"
)

// An mTLS host that starts on a rewound Redis without its cached CA record has no
// certificate to serve with.
func TestAdoptWithoutARunningHost(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	t.Parallel()
	server := redistest.Start(t, "appendonly", "no")
	dir, p := secure(t)
	p.env = []string{"DONA_STORE=redis://" + server.Addr}
	if err := os.Remove(filepath.Join(p.dir, "store.db")); err != nil {
		t.Fatal(err)
	}
	expect := func(code int, want, program string, args ...string) {
		t.Helper()
		env := p.env
		if program != binary(t) {
			env = []string{"DONA_HOST=" + p.grpc, "DONA_IDENTITY=" + filepath.Join(dir, "admin", "ann")}
		}
		if out, got := tool(t, env, program, args...); got != code || !strings.Contains(out, want) {
			t.Fatalf("%q exited with %d, want %d and %q:\n%s", args, got, code, want, out)
		}
	}
	cli, adopt := donaProgram(t), []string{"adopt", "--config", p.config, "--reason", "restored from backup"}
	p.start()
	expect(0, "", cli, "flag", "set", "web", "kept", "--percent", "10", "--variant", "v2")
	server.Do("SAVE")
	expect(0, "", cli, "flag", "set", "web", "lost", "--percent", "10", "--variant", "v2")
	expect(exitRefused, "another host is running", binary(t), adopt...)
	p.signal(syscall.SIGTERM)
	expect(exitFailed, "nothing to adopt", binary(t), adopt...)
	server.Kill()
	server.Restart()
	if err := os.Remove(filepath.Join(p.dir, "authorities.cache")); err != nil { // as after an upgrade
		t.Fatal(err)
	}

	p.start()
	until(t, "the log to name the remedy", func() bool { return strings.Contains(p.log.String(), "dona-host adopt") })
	p.signal(syscall.SIGTERM)
	expect(exitUsage, "--reason is required", binary(t), adopt[:3]...)
	expect(0, "adopted", binary(t), adopt...)
	p.start()
	expect(0, "kept", cli, "flag", "list", "web")
	until(t, "the audit entry", func() bool {
		return strings.Contains(fmt.Sprint(server.Do("XRANGE", "{dona:default}:l:audit/@host", "-", "+")), "restored from backup")
	})
	expect(0, "no problems", cli, "store", "check")
}
