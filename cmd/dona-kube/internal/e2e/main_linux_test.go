// Package e2e tests the Helm chart and the programs against a real Kubernetes control
// plane, in private network and PID namespaces.
package e2e

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

const (
	repository = "../../../.."
	patience   = 3 * time.Minute // client-go backs off for up to a minute
)

var (
	programs   = os.Getenv("E2E_PROGRAMS") // set only inside the namespaces
	skipReason string

	unshareFlags = strings.Fields("--map-root-user --net --pid --mount-proc --kill-child")

	replacement = flag.String("program", "", "absolute path of a dona-host or dona-kube, such as a released one, to run in place of the current one")
)

func TestMain(m *testing.M) {
	flag.Parse()
	rerun := rerunIsolated
	if *dist != "" {
		rerun = rerunAsNode
	} else if programs == "" {
		skipReason = missingPrerequisite()
	}
	if programs != "" || skipReason != "" {
		os.Exit(m.Run())
	}
	if err := rerun(); err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
}

func missingPrerequisite() string {
	if testing.Short() {
		return "long test"
	}
	for _, tool := range strings.Fields("etcd helm ip kube-apiserver kube-controller-manager mount redis-server unshare") {
		if _, err := exec.LookPath(tool); err != nil {
			return "missing tool: " + tool
		}
	}
	if exec.Command("unshare", append(unshareFlags, "true")...).Run() != nil {
		return "missing tool: unshare (user namespaces are disabled)"
	}
	return ""
}

// rerunIsolated builds the programs first, because that may need the network.
func rerunIsolated() error {
	dir, err := os.MkdirTemp("", "dona-kube")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	commands := []*exec.Cmd{
		exec.Command("go", "-C", repository, "build", "-ldflags=-s -w", "-o", dir, "./cmd/dona", "./cmd/dona-host"),
		exec.Command("go", "build", "-ldflags=-s -w", "-o", dir, "../.."),
		exec.Command("go", "-C", dir, "mod", "download", gatewayAPI),
	}
	if *replacement != "" {
		commands = append(commands, exec.Command("cp", *replacement, dir))
	}
	for _, cmd := range append(commands, exec.Command("unshare", append(unshareFlags, os.Args...)...)) {
		cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), "E2E_PROGRAMS="+dir), os.Stdout, os.Stderr
		if err := cmd.Run(); err != nil {
			return fmt.Errorf("%s: %w", cmd.Args[0], err)
		}
	}
	return nil
}

// A sandbox runs programs in a temporary directory, without the user's environment.
type sandbox struct {
	testing.TB
	*systest.System
}

func newSandbox(t testing.TB) *sandbox {
	if skipReason != "" {
		t.Skip(skipReason)
	}
	s := &sandbox{TB: t, System: systest.New(t, "")}
	t.Setenv("PATH", programs+":"+os.Getenv("PATH"))
	t.Setenv("NO_PROXY", "*")
	s.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + s.Path()}
	return s
}

func (s *sandbox) check(err error) {
	s.Helper()
	systest.Must(s, err)
}

func (s *sandbox) write(name, content string) {
	s.check(os.MkdirAll(filepath.Dir(s.Path(name)), 0o755))
	s.check(os.WriteFile(s.Path(name), []byte(content), 0o640))
}

func (s *sandbox) command(args ...string) *exec.Cmd {
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Dir, cmd.Env = s.Path(), s.Env
	return cmd
}

func (s *sandbox) run(line string) string {
	s.Helper()
	out, err := s.command(strings.Fields(line)...).CombinedOutput()
	if err != nil {
		s.Fatalf("%s: %v\n%s", line, err, out)
	}
	return string(out)
}

// awaitOutput repeats a command until it prints want.
func (s *sandbox) awaitOutput(line, want string) {
	s.Helper()
	s.await(line+" to print "+want, func() (bool, any) {
		out, _ := s.command(strings.Fields(line)...).CombinedOutput()
		return strings.Contains(string(out), want), string(out)
	})
}

// await polls a condition, which also returns what it saw.
func (s *sandbox) await(what string, condition func() (bool, any)) {
	s.Helper()
	for begin := time.Now(); ; time.Sleep(min(50*time.Millisecond+time.Since(begin)/10, time.Second)) {
		if ok, saw := condition(); ok {
			return
		} else if time.Since(begin) > patience {
			s.Fatalf("timed out waiting for %s; last saw: %v", what, saw)
		}
	}
}

type process = *systest.Process

func (s *sandbox) start(name string, args ...string) process {
	return s.Launch(name, "env", append([]string{"-C", s.Path()}, args...)...)
}

// terminate fails the test if the process ignores SIGTERM.
func terminate(p process) {
	p.Signal(syscall.SIGTERM)
	p.Wait()
}
