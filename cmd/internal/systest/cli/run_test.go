//go:build linux

package cli

import (
	"net"
	"net/http"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/dodona-project/dodona/cmd/internal/systest"
)

func TestRunUsesOnlyItsOwnServerAndNeedsNoHost(t *testing.T) {
	s := newSandbox(t, "python3")
	s.Write("app.sh", `echo $PORT >$1.port; until [ -e $1.go ]; do sleep 0.1; done
trap 'echo interrupted; exit' INT; python3 -m http.server -b 127.0.0.1 $2`)
	run := func(name string) (*process, string) {
		p := s.start(name, "dona run web --variant v1 --health / --stop-signal INT -- bash app.sh %s {port}", name)
		return p, "127.0.0.1:" + strconv.Itoa(s.pid(name+".port"))
	}
	s.Write("first.go", "")
	first, address := run("first")
	systest.Until(s, "the application to serve without a host", func() bool { status, _ := systest.Get("http://" + address); return status == 200 })
	s.startHost("--dev")
	first.WaitForOutput("web v1 SERVING")

	second, address := run("second")
	listener, err := net.Listen("tcp", address)
	s.must(err)
	defer listener.Close()
	go func() { _ = http.Serve(listener, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})) }()
	second.WaitForOutput("another process listens")
	s.expectStarting(1)
	s.expectEndpoints(1, 0)
	s.Write("second.go", "")
	second.expectExit(1)
	if strings.Contains(second.Output(), "endpoint registered") {
		t.Errorf("registered another process's server:\n%s", second.Output())
	}

	s.start("quits", "dona run web --variant v1 -- true").expectExit(1)
	first.signal(syscall.SIGTERM)
	first.WaitForOutput("interrupted")
	first.expectExit(0)
	s.expectEndpoints(0, 0)
}

func TestRunReportsAStartupCrashToAStalledHost(t *testing.T) {
	s := newSandbox(t)
	host := s.startHost("--dev")
	host.signal(syscall.SIGSTOP)
	crash := func(name string) *process {
		p := s.start(name, "dona run web --variant v1 -- sh -c 'exit 3'")
		p.WaitForOutput("command exited unexpectedly")
		return p
	}
	impatient := crash("impatient")
	impatient.signal(syscall.SIGINT)
	impatient.expectExit(3)
	impatient.WaitForOutput("no host has recorded the crash")

	patient := crash("patient")
	// dona register starts later and makes only one attempt, so the stall outlasts such an attempt.
	s.start("register", "dona register other --variant v1 --address %s -- sh -c 'exit 3'", s.Address()).expectExit(3)
	host.signal(syscall.SIGCONT)
	patient.expectExit(3)
	s.expectFailure("dona rollout watch web --variant v1 --max-wait 1m", "it crashed at startup: the command exited: exit status 3")
}
