//go:build linux

// Package e2e tests the shipped commands as processes, with unmodified applications,
// and runs the walkthroughs of the manual.
package e2e

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/dodona-project/dodona/host/loopback"
	"github.com/dodona-project/dodona/host/spawn"
	"github.com/dodona-project/dodona/host/spawn/spawntest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// hangTimeout is reached only by a failing test.
const hangTimeout = 5 * time.Minute

func TestMain(m *testing.M) {
	_ = flag.Set("test.parallel", "8") // these tests mostly wait; -parallel overrides this
	defer spawntest.Clean()
	m.Run()
}

// sandbox is a working directory and an environment with private host ports.
type sandbox struct {
	*testing.T
	dir, host string
	run       *spawntest.Run // holds the environment, which marks all descendants
}

func newSandbox(t *testing.T, tools ...string) *sandbox {
	if testing.Short() {
		t.Skip("long test")
	}
	for _, tool := range append(tools, "bash") {
		if _, err := exec.LookPath(tool); err != nil {
			if _, err := exec.LookPath("/usr/sbin/" + tool); err != nil {
				t.Skip("missing tool: " + tool)
			}
		}
	}
	t.Parallel()
	bin := spawntest.Build(t, "cmd/dona", "cmd/dona-host", "cmd/proxy-gateway")
	run := spawntest.Command(t, filepath.Join(bin, "dona"))
	s := &sandbox{T: t, dir: run.Temp, run: run}
	s.must(os.Symlink(bin, filepath.Join(s.dir, "bin")))
	s.host = s.freeAddress()
	bootstrap := s.freeAddress()
	run.Env = append(spawn.Environ(run.Env, s.dir), "PATH="+bin+":"+os.Getenv("PATH")+":/usr/sbin",
		"DONA_HOST="+s.host, "DONA_GRPC_LISTEN="+s.host, "DONA_HTTP_LISTEN="+s.freeAddress(),
		"DONA_BOOTSTRAP="+bootstrap, "DONA_BOOTSTRAP_LISTEN="+bootstrap,
		"http_proxy=", "all_proxy=", "ALL_PROXY=", "no_proxy=", "NO_PROXY=")
	t.Cleanup(s.printLogsOnFailure)
	return s
}

func (s *sandbox) printLogsOnFailure() {
	if !s.Failed() {
		return
	}
	_ = filepath.WalkDir(s.dir, func(path string, _ os.DirEntry, _ error) error {
		if name := strings.TrimPrefix(path, s.dir); strings.HasSuffix(name, ".log") {
			text := s.read(name)
			s.Logf("%s:\n%s", name, text[max(0, len(text)-1500):])
		}
		return nil
	})
}

func (s *sandbox) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s *sandbox) freeAddress() string {
	address, err := loopback.Free()
	s.must(err)
	return address
}

func (s *sandbox) freePort() string { return strings.TrimPrefix(s.freeAddress(), "127.0.0.1:") }

func (s *sandbox) write(name, text string) {
	s.must(os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o600))
}

// read returns an empty string for a file that does not exist yet.
func (s *sandbox) read(name string) string {
	text, _ := os.ReadFile(filepath.Join(s.dir, name))
	return string(text)
}

func (s *sandbox) command(script string) *exec.Cmd {
	ctx, cancel := context.WithTimeout(s.Context(), 2*hangTimeout)
	s.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, "bash", "-ec", script)
	cmd.Dir, cmd.Env, cmd.SysProcAttr = s.dir, s.run.Env, &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	return cmd
}

// sh runs a script that must succeed and returns its output.
func (s *sandbox) sh(format string, args ...any) string {
	s.Helper()
	script := fmt.Sprintf(format, args...)
	out, err := s.command(script).CombinedOutput()
	if err != nil {
		s.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

type process struct {
	s    *sandbox
	log  string
	cmd  *exec.Cmd
	done chan struct{}
}

// start runs a command in its own process group, with its output in NAME.log.
func (s *sandbox) start(name, format string, args ...any) *process {
	p := &process{s: s, log: name + ".log", done: make(chan struct{})}
	s.write(p.log, "")
	p.cmd = s.command("exec >" + p.log + " 2>&1 " + fmt.Sprintf(format, args...))
	s.must(p.cmd.Start())
	go func() {
		_ = p.cmd.Wait()
		_ = p.cmd.Cancel() // background jobs of a failed script
		close(p.done)
	}()
	s.Cleanup(func() { <-p.done })
	return p
}

// signal sends to the whole process group, as a terminal does.
func (p *process) signal(sig syscall.Signal) { p.s.must(syscall.Kill(-p.cmd.Process.Pid, sig)) }

func (p *process) exited() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

func (p *process) expectExit(code int) {
	p.s.Helper()
	p.s.until("the process writing "+p.log+" exits", p.exited)
	if got := p.cmd.ProcessState.ExitCode(); got != code {
		p.s.Fatalf("%s: exit code %d, want %d", p.log, got, code)
	}
}

func (p *process) expectOutput(text string) {
	p.s.Helper()
	found := func() bool { return strings.Contains(p.s.read(p.log), text) }
	p.s.until(p.log+" contains "+text, func() bool { return p.exited() || found() })
	if !found() {
		p.s.Fatalf("%s does not contain %q", p.log, text)
	}
}

func (s *sandbox) until(what string, ok func() bool) {
	s.Helper()
	for deadline := time.Now().Add(hangTimeout); !ok(); time.Sleep(100 * time.Millisecond) {
		if time.Now().After(deadline) {
			s.Fatalf("timed out waiting until %s", what)
		}
	}
}

func (s *sandbox) pid(file string) (pid int) {
	s.until(file+" is written", func() bool {
		pid, _ = strconv.Atoi(strings.TrimSpace(s.read(file)))
		return pid > 1
	})
	return pid
}

func (s *sandbox) startHost(args string) *process {
	p := s.start("host", "dona-host %s", args)
	s.until("the host is ready", func() bool { return p.exited() || s.command("dona services").Run() == nil })
	if p.exited() {
		s.Fatal("the host did not start")
	}
	return p
}

// startMTLSHost makes the operator the default identity and issues id-SERVICE directories.
func (s *sandbox) startMTLSHost(services ...string) *process {
	s.sh("dona-host init cluster")
	s.run.Env = append(s.run.Env, "DONA_IDENTITY=cluster/admin/operator")
	p := s.startHost("--config cluster/dona.yaml")
	for _, name := range services {
		s.enrol(name)
	}
	return p
}

func (s *sandbox) enrol(service string) {
	token := strings.Fields(s.sh("dona svid token create --service %s", service))[1]
	s.sh("DONA_TOKEN=%s dona svid issue --out id-%s", token, service)
}

// status is that of the service web, or nil if it does not exist yet.
func (s *sandbox) status() *donav1.StatusReply {
	out, err := s.command("dona status web --json").Output()
	if err != nil {
		return nil
	}
	var reply donav1.StatusReply
	s.must(protojson.Unmarshal(out, &reply))
	return &reply
}

func (s *sandbox) expectEndpoints(serving, withdrawn int) {
	s.Helper()
	s.until(fmt.Sprintf("%d endpoints serve and %d are withdrawn", serving, withdrawn), func() bool {
		st, count := s.status(), map[bool]int{}
		for _, e := range st.GetConfig().GetEndpoints() {
			count[e.LbWeight > 0]++
		}
		return st != nil && count[true] == serving && count[false] == withdrawn
	})
}
