//go:build linux

// Package cli tests the dona command as a user runs it: in a shell, against real
// hosts and unmodified applications. It also runs the walkthroughs of the manual.
package cli

import (
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestMain(m *testing.M) { shell.Main(m) }

// sandbox adds hosts and the service "web" to a shell.Sandbox.
type sandbox struct {
	shell.Sandbox
	host string // the addresses of the hosts that commands use
}

func newSandbox(t *testing.T, tools ...string) *sandbox {
	s := shell.New(t, tools...)
	return &sandbox{Sandbox: *s, host: s.Host}
}

func (s *sandbox) setenv(variables ...string) { s.Export(variables...) }

func (s *sandbox) must(err error) {
	s.Helper()
	s.Must(err)
}

func (s *sandbox) port() string { return s.Port() }

func (s *sandbox) read(name string) string { return s.Read(name) }

func (s *sandbox) checkout(name string) string { return s.Checkout(name) }

func (s *sandbox) page(name string) string { return s.Page(name) }

func (s *sandbox) codeBlock(page, language string) string { return s.CodeBlock(page, language) }

func (s *sandbox) command(script string) *exec.Cmd { return s.Command(script) }

func (s *sandbox) sh(format string, args ...any) string {
	s.Helper()
	return s.Sh(format, args...)
}

func (s *sandbox) mustPrint(code int, text, script string) {
	s.Helper()
	s.MustPrint(code, text, script)
}

func (s *sandbox) untilPrinted(text, script string) {
	s.Helper()
	s.UntilPrinted(text, script)
}

func (s *sandbox) awaitOutput(command, text string) {
	s.Helper()
	s.AwaitOutput(command, text)
}

func (s *sandbox) start(name, format string, args ...any) *process {
	return &process{s.Background(name, format, args...).Process, s}
}

func (s *sandbox) startHost(args string) *process {
	s.Helper()
	return &process{s.StartHost(args).Process, s}
}

func (s *sandbox) runBlocks(page, text string) { s.RunBlocks(page, text) }

func (p *process) signal(sig syscall.Signal) {
	p.s.Helper()
	p.s.Attach(p.Process).SignalGroup(sig)
}

func (p *process) expectExit(code int) {
	p.s.Helper()
	p.s.Attach(p.Process).ExpectExit(code)
}

// settle runs an idempotent script with systest.Settle.
func (s *sandbox) settle(script string) {
	s.Helper()
	systest.Settle(s, func() error {
		if out, err := s.command(script).CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w\n%s", script, err, out)
		}
		return nil
	})
}

type process struct {
	*systest.Process
	s *sandbox
}

func (s *sandbox) pid(file string) (pid int) {
	systest.Until(s, file, func() bool {
		pid, _ = strconv.Atoi(strings.TrimSpace(s.read(file)))
		return pid > 1
	})
	return pid
}

// startMTLSHost makes the operator the default identity and issues id-SERVICE directories.
func (s *sandbox) startMTLSHost(services ...string) *process {
	s.sh("dona-host init cluster")
	s.setenv("DONA_IDENTITY=cluster/admin/operator")
	p := s.startHost("--config cluster/dona.yaml")
	for _, name := range services {
		s.enroll(name)
	}
	return p
}

// startTwoHosts starts the hosts a and b on one Redis server. Commands use a.
func (s *sandbox) startTwoHosts() (a, b *systest.Host) {
	c := s.StartCluster("", "a", "b")
	a, b = c.Hosts[0], c.Hosts[1]
	s.host = a.GRPC
	s.setenv("DONA_HOST="+a.GRPC, "DONA_BOOTSTRAP="+a.Bootstrap, "DONA_IDENTITY="+c.Admin)
	return a, b
}

// startRedis starts a server and gives later commands its password.
func (s *sandbox) startRedis() *systest.Redis {
	s.setenv("DONA_REDIS_PASSWORD_FILE=" + s.Write("password", systest.RedisPassword+"\n"))
	return s.StartRedis()
}

func (s *sandbox) enroll(service string) {
	token := strings.Fields(s.sh("dona svid token create --service %s", service))[1]
	s.sh("DONA_TOKEN=%s dona svid issue --out id-%s", token, service)
}

// register keeps a variant of the service web registered. Flags may follow the address.
func (s *sandbox) register(variant, address string) *process {
	p := s.start(variant, "dona --identity id-web register web --id %[1]s --variant %[1]s --address %s", variant, address)
	p.WaitForOutput("endpoint registered")
	return p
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
	systest.Until(s, fmt.Sprintf("%d serving and %d withdrawn endpoints", serving, withdrawn), func() bool {
		st, count := s.status(), map[bool]int{}
		for _, e := range st.GetConfig().GetEndpoints() {
			count[e.LbWeight > 0]++
		}
		return st != nil && count[true] == serving && count[false] == withdrawn
	})
}

// expectStarting waits for n processes that have not passed a health check yet.
func (s *sandbox) expectStarting(n int) {
	s.Helper()
	systest.Until(s, fmt.Sprint(n, " starting endpoints"), func() bool { return len(s.status().GetStartingEndpoints()) == n })
}
