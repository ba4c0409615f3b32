//go:build linux

package sidecar

import (
	"net/http"
	"os/exec"
	"sync/atomic"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// The kubelet runs a native sidecar's preStop hook first, and sends it SIGTERM after the application has exited.
func TestNativeSidecarDrainsFirstAndStopsLast(t *testing.T) {
	for _, linger := range []string{"1ms", "1h"} {
		t.Run(linger, func(t *testing.T) { testNativeSidecar(t, linger) })
	}
}

func testNativeSidecar(t *testing.T, linger string) {
	const container = "unshare --map-root-user --pid --mount-proc --kill-child "
	s := newSystem(t, "unshare", "nsenter")
	if exec.Command("bash", "-c", container+"true").Run() != nil {
		t.Skip("missing tool: unshare (user namespaces are disabled)")
	}
	s.secure("db", "--tcp", s.serveTCP(greetAndEcho("rows")))
	s.dona("share set db --consumer pay")
	var served atomic.Int64
	leaving, app := s.serveHTTP(func(_ http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			served.Add(1)
		}
	})
	_, staying := s.serveHTTP(func(http.ResponseWriter, *http.Request) {})
	db := s.Address()
	pod := s.Background("pod", container+"dona register pay --identity %s --variant v1 --mtls --address %s --app-address %s --call tcp:db=%s --stop-timeout %s",
		s.identity("pay"), s.Address(), app, db, linger)
	pod.WaitForOutput("endpoint registered")
	s.secure("pay", "", staying)
	_, pay := s.caller("web", "pay", "--stop-timeout 1ms")
	s.awaitResponse("http://"+pay, "200")
	stop := s.load("http://" + pay)
	systest.Until(t, "requests to the pod", func() bool { return served.Load() > 10 })

	s.MustPrint(2, "process 1 is not dona register", container+"sh -c 'dona pre-stop; exit $?'")
	first := s.Sh("cat /proc/%d/task/%[1]d/children", pod.PID())
	enter := "nsenter --user --preserve-credentials --pid --mount --target " + first
	s.Sh("%s dona pre-stop", enter)
	pod.WaitForOutput("keeping the ports of --call open")
	s.Must(leaving.Shutdown(t.Context()))
	s.Must(s.session(db, "rows").Close())
	s.Sh("kill -TERM %s", first)
	pod.ExpectExit(0)
	s.expectNoFailure(stop())
}
