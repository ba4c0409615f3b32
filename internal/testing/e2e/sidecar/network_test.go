//go:build linux

package sidecar

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

const isolatedVariable = "SYSTEST_PRIVATE_NETWORK"

// inPrivateNetwork runs a test in a process whose network has only loopback.
func inPrivateNetwork(t *testing.T, test func(*system)) {
	if os.Getenv(isolatedVariable) != "" {
		s := newSystemAfter(t, "ip link set lo up")
		test(s)
		return
	}
	systest.Long(t)
	for _, tool := range []string{"ip", "nsenter", "unshare"} {
		systest.Tool(t, tool)
	}
	args := []string{"--net"}
	if os.Geteuid() != 0 { // it keeps its user, because PostgreSQL does not run as root
		args = append(args, "--map-current-user", "--keep-caps")
	}
	if exec.Command("unshare", append(args, "true")...).Run() != nil {
		t.Skip("missing tool: unshare (user namespaces are disabled)")
	}
	only := "^" + strings.ReplaceAll(regexp.QuoteMeta(t.Name()), "/", "$/^") + "$"
	cmd := exec.CommandContext(t.Context(), "unshare", append(args, os.Args[0], "-test.v", "-test.run", only)...)
	cmd.Env = append(os.Environ(), isolatedVariable+"=1", "SYSTEST_BIN="+systest.Programs(t))
	out, err := cmd.CombinedOutput()
	t.Logf("%s", bytes.ReplaceAll(out, []byte("\n"), []byte("\n| ")))
	systest.Must(t, err)
	if missing := regexp.MustCompile(`missing tool: .*`).Find(out); missing != nil {
		t.Skip(string(missing))
	}
}

func newSystemAfter(t *testing.T, script string) *system {
	if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return newSystem(t)
}

// The addresses of the test's own machine and of the other one.
const serverIP, clientIP = "10.0.0.1", "10.0.0.2"

// A machine is a second network namespace, with a cable to that of [inPrivateNetwork].
type machine struct {
	s     *system
	enter string // the prefix of its commands
	host  string // where it reaches the host
}

func (s *system) addMachine() *machine {
	holder := s.Background("machine", "unshare --net sh -c 'echo ready; exec sleep 1h'")
	holder.WaitForOutput("ready")
	m := &machine{s: s, enter: fmt.Sprintf("nsenter --net --target %d", holder.PID())}
	s.Sh("ip link add cable type veth peer name cable netns %d", holder.PID())
	s.Sh("ip address add %s/24 dev cable; ip link set cable up", serverIP)
	s.Sh("%s sh -ec 'ip link set lo up; ip address add %s/24 dev cable; ip link set cable up'", m.enter, clientIP)

	l, err := net.Listen("tcp", serverIP+":0")
	s.Must(err)
	s.Cleanup(func() { _ = l.Close() })
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			go func() {
				defer conn.Close()
				relayFrom(nil, conn, s.cluster.Hosts[0].GRPC)
			}()
		}
	}()
	m.host = l.Addr().String()
	return m
}

// call starts a caller of db on the machine, and returns its local port there.
func (m *machine) call(flags string) string {
	const local = "127.0.0.1:15000"
	p := m.s.Background("pay", "%s dona register pay --variant v1 --identity %s --host %s --address %s --call tcp:db=%s %s",
		m.enter, m.s.identity("pay"), m.host, m.host, local, flags)
	p.WaitForOutput("endpoint registered")
	return local
}

// cut makes both machines send their packets to nobody, so that neither gets an error.
func (m *machine) cut() {
	const misdirect = "ip neighbor replace %s lladdr 02:00:00:00:00:99 dev cable nud permanent"
	m.s.Sh(misdirect+"; %s "+misdirect, clientIP, m.enter, serverIP)
}
