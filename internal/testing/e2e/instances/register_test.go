//go:build linux

package instances

import (
	"net/http"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/dodona-project/dodona/internal/process/spawn"
	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
	"github.com/dodona-project/dodona/sdk/dona"
)

// wrappedServer registers a script that runs setup and a server, and exits with 7 if the server dies.
func (s *sandbox) wrappedServer(variant, flags, setup string) *shell.Process {
	port := s.Port()
	s.Write(variant+".sh", setup+"\npython3 -m http.server -b 127.0.0.1 "+port+" &\necho $! >server.pid; echo $$ >wrapper.pid\nwhile :; do wait $!; [ -e /proc/$! ] || exit 7; done")
	p := s.Background(variant, "dona register web --variant %s --address 127.0.0.1:%s %s -- bash %[1]s.sh", variant, port, flags)
	p.WaitForOutput("endpoint registered")
	return p
}

func (s *sandbox) expectServerGone() {
	s.Helper()
	systest.Until(s, "the server and its wrapper to exit", func() bool { return !spawn.Alive(s.AwaitPID("server.pid")) && !spawn.Alive(s.AwaitPID("wrapper.pid")) })
}

// openCall starts a call to web and returns the function that finishes it.
func (s *sandbox) openCall() (finish func()) {
	c, err := dona.Dial(s.Context(), s.Host)
	s.Must(err)
	s.Cleanup(func() { _ = c.Close() })
	var pick dona.Pick
	systest.Until(s, "an endpoint", func() bool {
		pick, err = c.Service("web").Pick(s.Context(), dona.Request{})
		return err == nil
	})
	return func() { pick.Done(dona.Outcome{Success: true}) }
}

func TestRegisterFollowsHealthAcrossHostOutages(t *testing.T) {
	s := newSandbox(t)
	var healthy atomic.Bool
	app := systest.Serve(t, func(w http.ResponseWriter, r *http.Request) {
		if !healthy.Load() || r.URL.Path != "/healthz" {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	})
	p := s.Background("register", "dona register web --variant v1 --region eu --address %s --health /healthz --health-interval 100ms", app)
	p.WaitForOutput("status 503")
	host := s.StartHost("--dev")
	s.ExpectStarting(1) // it only reports why the check fails
	s.ExpectEndpoints(0, 0)
	if got := s.WebStatus().GetConfig().GetLastResort().GetEndpoints(); len(got) > 0 {
		t.Fatalf("a last resort before it was healthy: %v", got)
	}
	healthy.Store(true)
	s.ExpectEndpoints(1, 0)
	if e := s.WebStatus().Config.Endpoints[0]; e.Id != app || e.Region != "eu" || e.Variant != "v1" {
		t.Errorf("registered %v", e)
	}
	host.SignalGroup(syscall.SIGKILL)
	host.ExpectExit(-1)
	healthy.Store(false)
	p.WaitForOutput("unhealthy")
	s.StartHost("--dev")
	s.ExpectEndpoints(0, 1)
	healthy.Store(true)
	s.ExpectEndpoints(1, 0)
	p.SignalGroup(syscall.SIGTERM)
	p.ExpectExit(0)
	s.ExpectEndpoints(0, 0)
}

func TestRegisterDrainsBeforeSignallingTheCommand(t *testing.T) {
	s := newSandbox(t, "python3")
	s.StartHost("--dev")
	p := s.wrappedServer("v1", "--drain-timeout 1h", "trap 'echo reloaded' HUP; trap 'echo signalled; exit 0' INT TERM")
	p.SignalGroup(syscall.SIGHUP)
	p.WaitForOutput("reloaded")
	finish := s.openCall()
	p.SignalGroup(syscall.SIGINT)
	s.ExpectEndpoints(0, 1)
	s.Sh("sleep 7") // longer than the grace period for unconfirmed clients
	if strings.Contains(p.Output(), "signalled") {
		t.Fatal("the command was signalled with a call in flight")
	}
	finish()
	p.WaitForOutput("signalled")
	p.ExpectExit(0)
	s.expectServerGone()
}

func TestRegisterLeavesNoProcesses(t *testing.T) {
	t.Parallel()
	const ignoreTERM = "trap '' TERM"
	for name, stop := range map[string]func(*sandbox){
		"repeated signals": func(s *sandbox) {
			p := s.wrappedServer("v1", "--drain-timeout 1h --stop-timeout 1h", ignoreTERM)
			s.openCall()
			for _, stage := range []string{"draining", "stopping the command", "killing the command"} {
				p.SignalGroup(syscall.SIGTERM)
				p.WaitForOutput(stage)
			}
			p.ExpectExit(137)
		},
		"timeouts": func(s *sandbox) {
			p := s.wrappedServer("v1", "--drain-timeout 200ms --stop-timeout 200ms", ignoreTERM)
			s.openCall()
			p.SignalGroup(syscall.SIGTERM)
			p.WaitForOutput("--drain-timeout expired")
			p.ExpectExit(137)
		},
		"stopped command": func(s *sandbox) {
			p := s.wrappedServer("v1", "", "trap 'exit 0' TERM")
			s.Must(syscall.Kill(-s.AwaitPID("wrapper.pid"), syscall.SIGSTOP))
			p.SignalGroup(syscall.SIGTERM)
			p.ExpectExit(0)
		},
		"dona killed": func(s *sandbox) { s.wrappedServer("v1", "", "").SignalGroup(syscall.SIGKILL) },
		"wrapper killed": func(s *sandbox) {
			p := s.wrappedServer("v1", "", "")
			s.Must(syscall.Kill(s.AwaitPID("wrapper.pid"), syscall.SIGKILL))
			p.ExpectExit(137)
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSandbox(t, "python3")
			s.StartHost("--dev")
			stop(s)
			s.expectServerGone()
		})
	}
}

func TestCrashLoopIsRolledBack(t *testing.T) {
	s := newSandbox(t, "python3")
	s.StartHost("--dev")
	s.wrappedServer("v1", "", "")
	p := s.wrappedServer("v2", "", "")
	rollout := s.Background("rollout", "dona rollout start web --canary v2 --stable v1 --gate threshold --step 5m --max-crashes 1 --watch")
	systest.Until(s, "the canary to have weight", func() bool { return s.WebStatus().GetRollout().GetStepPercent() > 0 })
	p.SignalGroup(syscall.SIGTERM)
	p.ExpectExit(0)
	if n := s.WebStatus().GetRollout().GetCanaryCrashes(); n != 0 {
		t.Fatalf("a graceful stop counted as %d crashes", n)
	}
	p = s.wrappedServer("v2", "", "")
	s.Must(syscall.Kill(s.AwaitPID("server.pid"), syscall.SIGKILL))
	p.ExpectExit(7)
	systest.Until(s, "the crash to be counted", func() bool { return s.WebStatus().GetRollout().GetCanaryCrashes() == 1 })
	s.Background("startup", "dona register web --variant v2 --address %s -- bash -c 'exit 9'", s.Address()).ExpectExit(9)
	rollout.WaitForOutput("ROLLED_BACK")
}

func TestRegisterRejectsMisconfigurationBeforeRunningTheCommand(t *testing.T) {
	s := newSandbox(t)
	host := s.StartMTLSHost("web", "other")
	rejected := func(identity, address string, code int, message string) {
		t.Helper()
		p := s.Background("register", "env DONA_IDENTITY=%s dona register web --variant v1 --address %s -- bash -c 'exit 99'", identity, address)
		p.ExpectExit(code)
		p.WaitForOutput(message)
	}
	address := s.Address()
	rejected("", address, 3, "requires mTLS")
	rejected("id-other", address, 3, "cannot register endpoints of web")
	rejected("cluster/admin/operator", address, 3, "cannot register endpoints of web")
	rejected("id-web", s.Host, 1, "already in use")

	host.SignalGroup(syscall.SIGTERM)
	host.ExpectExit(0)
	s.Sh("rm -r cluster")
	host = s.StartMTLSHost()
	rejected("id-web", address, 3, "does not trust the host")

	host.SignalGroup(syscall.SIGTERM)
	host.ExpectExit(0)
	s.Export("DONA_IDENTITY=")
	s.StartHost("--dev")
	rejected("id-web", address, 3, "does not use TLS")
}
