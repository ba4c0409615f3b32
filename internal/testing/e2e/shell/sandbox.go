//go:build linux

// Package shell runs the programs as a user does: from bash, with the commands of the
// manual. The system tests of the dona command use it.
package shell

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/process/spawn"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

// scriptTimeout is reached only by a script that hangs.
const scriptTimeout = 10 * time.Minute

// Main is the TestMain of a package that uses sandboxes.
func Main(m *testing.M) {
	// These tests mostly wait. -parallel overrides this default.
	if err := flag.Set("test.parallel", "8"); err != nil {
		panic(err)
	}
	// Under nohup, the programs would inherit the ignored signal. They do not inherit a handler.
	if signal.Ignored(syscall.SIGHUP) {
		signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP)
	}
	m.Run()
}

// Sandbox runs shell commands in a system's directory, with private host ports.
type Sandbox struct {
	*testing.T
	*systest.System
	Host    string   // the gRPC address of the default host
	Env     []string // added to the environment of every command
	Started int      // the number of background commands so far
}

// New skips the test under -short, or if one of the tools is missing.
func New(t *testing.T, tools ...string) *Sandbox {
	systest.Long(t)
	for _, tool := range append(tools, "bash") {
		systest.Tool(t, tool)
	}
	bin := systest.Programs(t)
	s := &Sandbox{T: t, System: systest.New(t, bin)}
	s.Must(os.Symlink(bin, s.Path("bin")))
	s.Host = s.Address()
	bootstrap := s.Address()
	s.Export("PATH="+bin+":"+os.Getenv("PATH"), "TMPDIR="+s.Path("t"),
		"DONA_HOST="+s.Host, "DONA_GRPC_LISTEN="+s.Host, "DONA_HTTP_LISTEN="+s.Address(),
		"DONA_BOOTSTRAP="+bootstrap, "DONA_BOOTSTRAP_LISTEN="+bootstrap,
		"http_proxy=", "all_proxy=", "ALL_PROXY=", "no_proxy=", "NO_PROXY=")
	return s
}

// Process is a command that runs in the background.
type Process struct {
	*systest.Process
	s *Sandbox
}

// Attach returns the Process for a program that the system harness started.
func (s *Sandbox) Attach(p *systest.Process) *Process { return &Process{p, s} }

func (s *Sandbox) Export(variables ...string) { s.Env = append(s.Env, variables...) }

func (s *Sandbox) Must(err error) {
	s.Helper()
	systest.Must(s, err)
}

func (s *Sandbox) Port() string { return strings.TrimPrefix(s.Address(), "127.0.0.1:") }

// Read returns an empty string for a file that does not exist yet.
func (s *Sandbox) Read(name string) string {
	text, err := os.ReadFile(s.Path(name))
	if err != nil {
		return ""
	}
	return string(text)
}

// Checkout returns the absolute path of a file in the repository.
func (s *Sandbox) Checkout(name string) string {
	path, err := filepath.Abs("../../../../" + name)
	s.Must(err)
	return path
}

func (s *Sandbox) Page(name string) string {
	text, err := os.ReadFile(s.Checkout(name))
	s.Must(err)
	return string(text)
}

// Section returns the text under a second-level heading, or the whole page if heading is empty.
func (s *Sandbox) Section(page, heading string) string {
	text := s.Page(page)
	if heading == "" {
		return text
	}
	return TextUnder(s, text, heading)
}

// CodeBlock returns the first block of a page that is in the given language.
func (s *Sandbox) CodeBlock(page, language string) string {
	_, rest, _ := strings.Cut(s.Page(page), "```"+language+"\n")
	text, _, _ := strings.Cut(rest, "```")
	return text
}

func (s *Sandbox) Command(script string) *exec.Cmd {
	ctx, cancel := context.WithTimeout(s.Context(), scriptTimeout)
	s.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, "bash", "-ec", script)
	environ := append(spawn.Environ(os.Environ(), s.Path()), "CACHE_DIRECTORY="+s.Path("caches"))
	cmd.Dir, cmd.Env = s.Path(), append(environ, s.Env...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	return cmd
}

// Sh runs a script that must succeed and returns its output.
func (s *Sandbox) Sh(format string, args ...any) string {
	s.Helper()
	script := fmt.Sprintf(format, args...)
	out, err := s.Command(script).CombinedOutput()
	if err != nil {
		s.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

// MustPrint runs a script and checks its exit code and output.
func (s *Sandbox) MustPrint(code int, text, script string) {
	s.Helper()
	cmd := s.Command(script)
	out, _ := cmd.CombinedOutput() // the exit code is checked below
	if got := cmd.ProcessState.ExitCode(); got != code || !strings.Contains(string(out), text) {
		s.Errorf("%s: exit %d, want %d and %q:\n%s", script, got, code, text, out)
	}
}

// UntilPrinted repeats a script, which must succeed, until its output contains text.
func (s *Sandbox) UntilPrinted(text, script string) {
	s.Helper()
	systest.Eventually(s, func() error {
		if out := s.Sh("%s", script); !strings.Contains(out, text) {
			return fmt.Errorf("%s does not print %q:\n%s", script, text, out)
		}
		return nil
	})
}

// AwaitOutput is UntilPrinted for a command that may fail.
func (s *Sandbox) AwaitOutput(command, text string) {
	s.Helper()
	s.UntilPrinted(text, command+" || true")
}

// Background runs a shell command in the background, in its own process group.
func (s *Sandbox) Background(name, format string, args ...any) *Process {
	s.Started++ // each log needs a unique name
	script := fmt.Sprintf("cd '%s'; exec </dev/null ", s.Path()) + fmt.Sprintf(format, args...)
	return &Process{s.Start(fmt.Sprint(s.Started, "-", name), s.Env, "bash", "-ec", script), s}
}

// ExpectNoProcesses waits until no process has the sandbox in its environment. That
// includes plugins, whose socket directories are in it.
func (s *Sandbox) ExpectNoProcesses() {
	s.Helper()
	systest.Eventually(s, func() error {
		all, err := filepath.Glob("/proc/[0-9]*")
		for _, dir := range all {
			if environ, err := os.ReadFile(dir + "/environ"); err == nil && strings.Contains(string(environ), s.Path()+"/") {
				return fmt.Errorf("%s is still running", dir)
			}
		}
		return err
	})
}

func (s *Sandbox) StartHost(args string) *Process {
	s.Helper()
	p := s.Background("host", "dona-host %s", args)
	p.WaitForOutput("serving")
	s.Sh("dona services")
	return p
}

// SignalGroup sends to the whole process group, as a terminal does.
func (p *Process) SignalGroup(sig syscall.Signal) {
	p.s.Helper()
	pid := p.PID()
	if pid == 0 {
		p.s.Fatalf("%s has already exited:\n%s", p.Name, p.Output())
	}
	p.s.Must(syscall.Kill(-pid, sig))
}

func (p *Process) ExpectExit(code int) {
	p.s.Helper()
	if got, output := p.Wait(), p.Output(); got != code {
		p.s.Fatalf("%s: exit code %d, want %d:\n%s", p.Name, got, code, output)
	}
}
