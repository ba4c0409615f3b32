// Package systest is the harness for tests that run Dodona's real programs. It
// builds them, starts Redis and hosts with mTLS on loopback, and injects process
// and network faults without privileges. Only tests import it.
package systest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/process/loopback"
	"github.com/dodona-project/dodona/internal/process/spawn"
)

// Patience limits waits that only a broken program exhausts. It is three times
// the longest reconnect backoff.
const Patience = 90 * time.Second

// waitLimit is for the harness's own waits, which may span several retries.
const waitLimit = 2 * Patience

// Exit codes of the programs.
const (
	ExitFailed      = 1
	ExitUsage       = 2
	ExitConfig      = 3
	ExitRefused     = 4
	ExitInterrupted = 130
)

// Repeat reports whether REPEAT is set, which makes fault tests run more rounds.
var Repeat = os.Getenv("REPEAT") != ""

// Long skips the test under -short, and otherwise runs it in parallel.
func Long(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("long test")
	}
	t.Parallel()
}

// Tool returns the path of a program on PATH, or skips the test.
func Tool(t testing.TB, name string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		t.Skip("missing tool: " + name)
	}
	return path
}

// System is a temporary directory and the processes that run in it. Methods that
// return no error fail the test, so call those from the test's goroutine.
type System struct {
	// Env is the environment of the processes that are started from now on.
	Env []string

	t        testing.TB
	dir      string
	programs string
	spawner  *spawn.Spawner
}

// New creates a system that runs the programs in the given directory. If the test
// fails, the system's directory is kept with the logs. It waits while maxSystems are running.
func New(t testing.TB, programs string) *System {
	t.Helper()
	if programs != "" {
		acquireSlot(t, slotDir, maxSystems)
	}
	dir, err := os.MkdirTemp("", "systest") // t.TempDir is too long for Unix sockets
	Must(t, err)
	s := &System{t: t, dir: dir, programs: programs, Env: spawn.Environ(os.Environ(), dir), spawner: spawn.New(nil)}
	s.Env = append(s.Env, "XDG_STATE_HOME="+filepath.Join(dir, "state"))   // where dona-host init saves root's signing key
	s.Env = append(s.Env, "CACHE_DIRECTORY="+filepath.Join(dir, "caches")) // XDG_CACHE_HOME would also move Go's build cache
	t.Cleanup(func() {
		s.spawner.Close()
		if t.Failed() {
			t.Logf("logs and data are in %s", dir)
		} else if err := os.RemoveAll(dir); err != nil {
			t.Log(err)
		}
	})
	Must(t, os.Mkdir(s.Path("logs"), 0o700))
	return s
}

// For returns the same system for a subtest, which gets its failures and stops the processes
// that it starts.
func (s *System) For(t testing.TB) *System {
	view := *s
	view.t = t
	return &view
}

// Path returns a path inside the system's directory.
func (s *System) Path(elem ...string) string {
	return filepath.Join(s.dir, filepath.Join(elem...))
}

// Program returns the path of a program under test.
func (s *System) Program(name string) string { return filepath.Join(s.programs, name) }

// Write creates a private file in the system's directory and returns its path.
func (s *System) Write(name, content string) string {
	s.t.Helper()
	Must(s.t, os.WriteFile(s.Path(name), []byte(content), 0o600))
	return s.Path(name)
}

// Address returns a loopback address that stays free while its listener restarts.
func (s *System) Address() string {
	s.t.Helper()
	address, err := loopback.Free()
	Must(s.t, err)
	return address
}

// Run runs a command to completion and returns its standard output.
func (s *System) Run(program string, args ...string) ([]byte, error) {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(s.t.Context(), program, args...)
	cmd.Dir, cmd.Env, cmd.Stderr = s.dir, s.Env, &stderr
	out, err := cmd.Output()
	if err != nil {
		return out, fmt.Errorf("%s: %w: %s", filepath.Base(program), err, strings.TrimSpace(string(out)+stderr.String()))
	}
	return out, nil
}

// Exec runs a command with additional environment variables, and returns both
// output streams and the exit code. It fails the test if the command hangs.
func (s *System) Exec(env []string, program string, args ...string) (output string, code int) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), waitLimit)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir, cmd.Env, cmd.WaitDelay = s.dir, slices.Concat(s.Env, env), Patience
	out, err := cmd.CombinedOutput()
	if _, exited := errors.AsType[*exec.ExitError](err); err != nil && (!exited || ctx.Err() != nil) {
		s.t.Fatalf("%s %q: %v\n%s", program, args, errors.Join(ctx.Err(), err), out)
	}
	return string(out), cmd.ProcessState.ExitCode()
}

// Must fails the test if err is not nil.
func Must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Eventually polls until check returns nil, and fails the test after three minutes.
// It polls less often if check is slow, such as one that runs a command.
func Eventually(t testing.TB, check func() error) {
	t.Helper()
	Within(t, waitLimit, check)
}

// Within is Eventually with another time limit.
func Within(t testing.TB, limit time.Duration, check func() error) {
	t.Helper()
	begin := time.Now()
	deadline := begin.Add(limit)
	for wait := 5 * time.Millisecond; ; wait = min(2*wait, 50*time.Millisecond) {
		start := time.Now()
		err := check()
		if err == nil {
			return
		}
		if start.After(deadline) {
			t.Fatalf("after %s: %v", limit, err)
		}
		// Many checks start a program. In a long wait, they would take the CPU from the other tests.
		longest := min(max(time.Since(begin)/8, 250*time.Millisecond), time.Second)
		time.Sleep(min(max(wait, 8*time.Since(start)), longest))
	}
}

// Settle repeats an idempotent write whose outcome is unknown, as that error tells an operator
// to. A stall of two seconds can cause it. Any other error fails the test.
func Settle(t testing.TB, write func() error) {
	t.Helper()
	Eventually(t, func() error {
		err := write()
		if err != nil && !strings.Contains(err.Error(), "outcome unknown") {
			t.Fatal(err)
		}
		return err
	})
}

// Until polls until ok returns true, as Eventually does. what
// completes the message "waiting for".
func Until(t testing.TB, what string, ok func() bool) {
	t.Helper()
	UntilWithin(t, waitLimit, what, ok)
}

// UntilWithin is Until with another time limit.
func UntilWithin(t testing.TB, limit time.Duration, what string, ok func() bool) {
	t.Helper()
	Within(t, limit, func() error {
		if ok() {
			return nil
		}
		return errors.New("still waiting for " + what)
	})
}
