//go:build linux

package cli

import (
	"net/http"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/dodona-project/dodona/internal/process/spawn"
	"github.com/dodona-project/dodona/internal/testing/systest"
	"github.com/dodona-project/dodona/sdk/dona"
)

// wrappedServer registers a script that runs setup and a server, and exits with 7 if the server dies.
func (s *sandbox) wrappedServer(variant, flags, setup string) *process {
	port := s.port()
	s.Write(variant+".sh", setup+"\npython3 -m http.server -b 127.0.0.1 "+port+" &\necho $! >server.pid; echo $$ >wrapper.pid\nwhile :; do wait $!; [ -e /proc/$! ] || exit 7; done")
	p := s.start(variant, "dona register web --variant %s --address 127.0.0.1:%s %s -- bash %[1]s.sh", variant, port, flags)
	p.WaitForOutput("endpoint registered")
	return p
}

func (s *sandbox) expectServerGone() {
	s.Helper()
	systest.Until(s, "the server and its wrapper to exit", func() bool { return !spawn.Alive(s.pid("server.pid")) && !spawn.Alive(s.pid("wrapper.pid")) })
}

// openCall starts a call to web and returns the function that finishes it.
func (s *sandbox) openCall() (finish func()) {
	c, err := dona.Dial(s.Context(), s.host)
	s.must(err)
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
	p := s.start("register", "dona register web --variant v1 --region eu --address %s --health /healthz --health-interval 100ms", app)
	p.WaitForOutput("status 503")
	host := s.startHost("--dev")
	s.expectStarting(1) // it only reports why the check fails
	s.expectEndpoints(0, 0)
	if got := s.status().GetConfig().GetLastResort().GetEndpoints(); len(got) > 0 {
		t.Fatalf("a last resort before it was healthy: %v", got)
	}
	healthy.Store(true)
	s.expectEndpoints(1, 0)
	if e := s.status().Config.Endpoints[0]; e.Id != app || e.Region != "eu" || e.Variant != "v1" {
		t.Errorf("registered %v", e)
	}
	host.signal(syscall.SIGKILL)
	host.expectExit(-1)
	healthy.Store(false)
	p.WaitForOutput("unhealthy")
	s.startHost("--dev")
	s.expectEndpoints(0, 1)
	healthy.Store(true)
	s.expectEndpoints(1, 0)
	p.signal(syscall.SIGTERM)
	p.expectExit(0)
	s.expectEndpoints(0, 0)
}

func TestRegisterDrainsBeforeSignallingTheCommand(t *testing.T) {
	s := newSandbox(t, "python3")
	s.startHost("--dev")
	p := s.wrappedServer("v1", "--drain-timeout 1h", "trap 'echo reloaded' HUP; trap 'echo signalled; exit 0' INT TERM")
	p.signal(syscall.SIGHUP)
	p.WaitForOutput("reloaded")
	finish := s.openCall()
	p.signal(syscall.SIGINT)
	s.expectEndpoints(0, 1)
	s.sh("sleep 7") // longer than the grace period for unconfirmed clients
	if strings.Contains(p.Output(), "signalled") {
		t.Fatal("the command was signalled with a call in flight")
	}
	finish()
	p.WaitForOutput("signalled")
	p.expectExit(0)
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
				p.signal(syscall.SIGTERM)
				p.WaitForOutput(stage)
			}
			p.expectExit(137)
		},
		"timeouts": func(s *sandbox) {
			p := s.wrappedServer("v1", "--drain-timeout 200ms --stop-timeout 200ms", ignoreTERM)
			s.openCall()
			p.signal(syscall.SIGTERM)
			p.WaitForOutput("--drain-timeout expired")
			p.expectExit(137)
		},
		"stopped command": func(s *sandbox) {
			p := s.wrappedServer("v1", "", "trap 'exit 0' TERM")
			s.must(syscall.Kill(-s.pid("wrapper.pid"), syscall.SIGSTOP))
			p.signal(syscall.SIGTERM)
			p.expectExit(0)
		},
		"dona killed": func(s *sandbox) { s.wrappedServer("v1", "", "").signal(syscall.SIGKILL) },
		"wrapper killed": func(s *sandbox) {
			p := s.wrappedServer("v1", "", "")
			s.must(syscall.Kill(s.pid("wrapper.pid"), syscall.SIGKILL))
			p.expectExit(137)
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSandbox(t, "python3")
			s.startHost("--dev")
			stop(s)
			s.expectServerGone()
		})
	}
}

func TestCrashLoopIsRolledBack(t *testing.T) {
	s := newSandbox(t, "python3")
	s.startHost("--dev")
	s.wrappedServer("v1", "", "")
	p := s.wrappedServer("v2", "", "")
	rollout := s.start("rollout", "dona rollout start web --canary v2 --stable v1 --gate threshold --step 5m --max-crashes 1 --watch")
	systest.Until(s, "the canary to have weight", func() bool { return s.status().GetRollout().GetStepPercent() > 0 })
	p.signal(syscall.SIGTERM)
	p.expectExit(0)
	if n := s.status().GetRollout().GetCanaryCrashes(); n != 0 {
		t.Fatalf("a graceful stop counted as %d crashes", n)
	}
	p = s.wrappedServer("v2", "", "")
	s.must(syscall.Kill(s.pid("server.pid"), syscall.SIGKILL))
	p.expectExit(7)
	systest.Until(s, "the crash to be counted", func() bool { return s.status().GetRollout().GetCanaryCrashes() == 1 })
	s.start("startup", "dona register web --variant v2 --address %s -- bash -c 'exit 9'", s.Address()).expectExit(9)
	rollout.WaitForOutput("ROLLED_BACK")
}

func TestRegisterRejectsMisconfigurationBeforeRunningTheCommand(t *testing.T) {
	s := newSandbox(t)
	host := s.startMTLSHost("web", "other")
	rejected := func(identity, address string, code int, message string) {
		t.Helper()
		p := s.start("register", "env DONA_IDENTITY=%s dona register web --variant v1 --address %s -- bash -c 'exit 99'", identity, address)
		p.expectExit(code)
		p.WaitForOutput(message)
	}
	address := s.Address()
	rejected("", address, 3, "requires mTLS")
	rejected("id-other", address, 3, "cannot register endpoints of web")
	rejected("cluster/admin/operator", address, 3, "cannot register endpoints of web")
	rejected("id-web", s.host, 1, "already in use")

	host.signal(syscall.SIGTERM)
	host.expectExit(0)
	s.sh("rm -r cluster")
	host = s.startMTLSHost()
	rejected("id-web", address, 3, "does not trust the host")

	host.signal(syscall.SIGTERM)
	host.expectExit(0)
	s.setenv("DONA_IDENTITY=")
	s.startHost("--dev")
	rejected("id-web", address, 3, "does not use TLS")
}
