package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/dodona-project/dodona/internal/process/spawn/spawntest"
	"github.com/dodona-project/dodona/internal/testing/pooldemo"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

// command prepares the demo with its own directory of programs, which the test may change.
func command(t *testing.T) (cmd *spawntest.Run, bin string) {
	systest.Long(t)
	if runtime.GOOS != "linux" {
		t.Skip("requires Linux")
	}
	bin = t.TempDir()
	for _, name := range []string{"dona", "dona-host", "proxy-gateway"} {
		systest.Must(t, os.Symlink(filepath.Join(systest.Programs(t), name), filepath.Join(bin, name)))
	}
	systest.Must(t, os.Symlink(systest.Build(t, "examples/egress"), filepath.Join(bin, "egress")))
	cmd = spawntest.Command(t, filepath.Join(bin, "egress"), "-bin", filepath.Base(bin))
	cmd.Dir, cmd.Env = filepath.Dir(bin), append(cmd.Env, "PATH=") // the demo needs no other program
	return cmd, bin
}

func replaceDona(t *testing.T, bin, script string) {
	dona := filepath.Join(bin, "dona")
	systest.Must(t, os.Remove(dona))
	systest.Must(t, os.WriteFile(dona, []byte("#!/bin/sh\n"+script+"\n"), 0o700))
}

func TestEgress(t *testing.T) {
	cmd, _ := command(t)
	out, err := cmd.CombinedOutput()
	t.Logf("%s", out)
	systest.Must(t, err)
	if strings.Count(string(out), "12 requests used") != 5 || !strings.Contains(string(out), "All checks passed") {
		t.Error("want five results and a summary")
	}
	cmd.NothingLeft(t)
}

func TestInterrupt(t *testing.T) {
	t.Parallel()
	for line, processes := range map[string]int{"dona pool serve": 1, "Requests rotate": 4} {
		t.Run(line, func(t *testing.T) {
			cmd, bin := command(t)
			// This pool reloads its list hourly, so the demo cannot finish first.
			replaceDona(t, bin, fmt.Sprintf(`args=$*; exec %q ${args%%1s*}1h${args#*1s}`, filepath.Join(systest.Programs(t), "dona")))
			cmd.Interrupted(t, line, processes, exitInterrupted, "egress: interrupted")
		})
	}
}

func TestStartupFailureIsReported(t *testing.T) {
	cmd, bin := command(t)
	replaceDona(t, bin, `echo '{"error": {}}'; /bin/sleep 1; echo no gateway today >&2; exit 3`)
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != exitFailed || !bytes.Contains(out, []byte("FAILED: the pool did not start")) || !bytes.Contains(out, []byte("no gateway today")) {
		t.Errorf("got %v, want exit code %d and the pool's log:\n%s", err, exitFailed, out)
	}
	cmd.NothingLeft(t)
}

// The demo fails if a gateway misbehaves.
func TestWrongResultsFail(t *testing.T) {
	for _, c := range []struct {
		status int
		bodies string // one letter for each response, repeated
		want   string
	}{
		{502, "ABC", "unexpected response 502"},
		{200, "ABX", `unexpected response 200 OK: "X"`},
		{200, "AB", "want a rotation through [A B C]"},
		{200, "ABC", "want one proxy"},
	} {
		t.Run(c.want, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			var requests atomic.Int64
			d := &demo{out: io.Discard, proxies: map[string]*pooldemo.Proxy{"A": {}, "B": {}, "C": {}}}
			d.gateway = systest.Serve(t, func(w http.ResponseWriter, _ *http.Request) {
				n := int(requests.Add(1))
				if n > 2*pooldemo.BatchSize {
					cancel() // stands in for the timeout
				}
				w.WriteHeader(c.status)
				fmt.Fprintf(w, "%c", c.bodies[n%len(c.bodies)])
			})
			if err := d.steps(ctx); err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %v", err)
			}
		})
	}
}

func TestUsage(t *testing.T) {
	for _, c := range []struct {
		args []string
		code int
		want string
	}{
		{[]string{"-help"}, exitOK, "-bin"},
		{[]string{"-nonsense"}, exitUsage, "nonsense"},
		{[]string{"start"}, exitUsage, `unexpected argument "start"`},
		{[]string{"-bin", t.TempDir()}, exitUsage, "make build"},
	} {
		var stdout, stderr bytes.Buffer
		if code := run(c.args, &stdout, &stderr); code != c.code || !strings.Contains(stderr.String(), c.want) || stdout.Len() > 0 {
			t.Errorf("%v: got exit code %d and %q, want %d and %q", c.args, code, &stderr, c.code, c.want)
		}
	}
}
