package gateway

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// A gateway becomes ready with its first snapshot, forwards and reports requests, and
// on SIGTERM lets an open tunnel finish before it exits.
func TestProcess(t *testing.T) {
	systest.Long(t)
	host := startControlPlane(t, snapshot(t, fail))
	g := startGateway(t, host, plaintext+`gateway:
  clients: [{name: alice, passwordFile: `+host.system.Write("alice", "pass\n")+`}]
  upstreams: {allow: [loopback]}
  limits: {drain: 1m}
`)
	if code, _ := g.get("/healthz"); code != 200 {
		t.Errorf("/healthz returned %d", code)
	}
	g.awaitReadiness(200, "")
	if got := g.request(url.UserPassword("alice", "pass")); got.status != 200 || got.body != "hello shop.example" {
		t.Errorf("with a login: %+v", got)
	}
	if got := g.request(url.UserPassword("alice", "wrong")); got.status != 407 {
		t.Errorf("with a wrong password: %+v", got)
	}
	host.await(t, "the outcomes of both requests", func() bool {
		if len(host.outcomes) != 2 {
			return false
		}
		served, rejected := host.outcomes[0], host.outcomes[1]
		if served.GetNoAttempt() { // each is queued after its response
			served, rejected = rejected, served
		}
		reachedTheSite := served.GetSuccess() && served.GetStatus() == 200 && served.GetTargetHost() == "shop.example"
		return reachedTheSite && rejected.GetNoAttempt()
	})
	for name, want := range map[string]string{
		`answers_total{code="200",own="false"}`: "1", `answers_total{code="407",own="true"}`: "1", `state{state="serving"}`: "1",
		"requests_total": "2", "proxies": "1", "snapshot_version": "1",
	} {
		systest.Until(t, name+" to be "+want, func() bool { return g.metric(name) == want })
	}
	_, metrics := g.get("/metrics")
	for _, secret := range []string{"secret", "pass"} {
		if strings.Contains(metrics, "\""+secret) || strings.Contains(g.Output(), "="+secret) {
			t.Errorf("%q is in the metrics or the log", secret)
		}
	}

	tunnel := g.tunnel("Proxy-Authorization: Basic YWxpY2U6cGFzcw==\r\n")
	g.Signal(syscall.SIGTERM)
	g.awaitReadiness(503, "draining")
	host.await(t, "a draining report with the tunnel", func() bool {
		return host.draining && len(host.last.GetCounters()) == 1 && host.last.GetCounters()[0].GetActive() == 1
	})
	if g.probe() == nil {
		t.Error("the gateway accepts connections while it drains")
	}
	fmt.Fprint(tunnel, "GET / HTTP/1.1\r\nHost: shop.example\r\nConnection: close\r\n\r\n")
	if got, err := io.ReadAll(tunnel.in); err != nil || !strings.HasSuffix(string(got), "hello shop.example") {
		t.Errorf("through the tunnel: %q, %v", got, err)
	}
	_ = tunnel.Close()
	g.expectDrained()
}

// expectDrained waits for a clean exit after a last report with no proxy in use.
func (g *gateway) expectDrained() {
	g.t.Helper()
	if code := g.Wait(); code != 0 {
		g.t.Errorf("exit code %d", code)
	}
	g.host.locked(func() {
		if last := g.host.last; len(last.GetCounters()) != 0 || !last.GetDraining() {
			g.t.Errorf("the last report is %v", last)
		}
	})
}

// Until its first snapshot, a gateway refuses connections, so that clients fail over to
// another one. The first request that it accepts succeeds.
func TestNobodyIsLetInTooEarly(t *testing.T) {
	systest.Long(t)
	host := startControlPlane(t, snapshot(t, fail))
	host.hold = make(chan struct{})
	listen := host.system.Address()
	g := launchGateway(t, host, plainLoopback, "-listen", listen)
	g.clients = listen
	host.await(t, "the registration", func() bool { return host.registered != nil })
	if code, text := g.get("/readyz"); code != 503 || !strings.HasPrefix(text, "starting") {
		t.Errorf("without a snapshot, /readyz returned %d %q", code, text)
	}
	if err := g.probe(); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("connecting without a snapshot: got %v, want a refused connection", err)
	}
	close(host.hold)
	if got := g.firstResponse(); got.status != 200 {
		t.Errorf("the first response is %+v", got)
	}
}

func TestListenerWaitsForProxies(t *testing.T) {
	systest.Long(t)
	const assignWait = 5 * time.Second // after which the gateway listens without a proxy
	for name, want := range map[string]int{"assigned": http.StatusOK, "never assigned": http.StatusServiceUnavailable} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			full := snapshot(t, fail)
			empty := proto.CloneOf(full)
			empty.Proxies, empty.Credentials = nil, nil
			host := startControlPlane(t, empty)
			listen, began := host.system.Address(), time.Now()
			g := launchGateway(t, host, plainLoopback, "-listen", listen)
			g.clients = listen
			systest.Until(t, "the empty snapshot", func() bool { return g.metric(`state{state="serving"}`) == "1" })
			for range 20 {
				if g.probe() == nil && time.Since(began) < assignWait {
					t.Fatal("a connection was accepted before a proxy was assigned")
				}
				time.Sleep(5 * time.Millisecond)
			}
			if want == http.StatusOK {
				host.locked(func() { host.content = full })
				host.push()
			}
			systest.Until(t, "the expected response", func() bool { return g.firstResponse().status == want })
		})
	}
}

func TestDoesNotStart(t *testing.T) {
	systest.Long(t)
	taken := systest.Serve(t, http.NotFound)
	for _, c := range []struct {
		config string
		args   []string
		want   string
	}{
		{"", []string{"-listen", taken}, "listen tcp " + taken + ": bind: address already in use"},
		{"", []string{"-admin-listen", taken}, "listen tcp " + taken + ": bind: address already in use"},
		{"gateway: {clients: [{name: alice, passwordFile: none}]}\n", nil, "none: no such file"},
		{"gateway: {upstreams: {ca: none.pem}}\n", nil, "gateway.upstreams.ca: open "},
	} {
		host := startControlPlane(t, nil)
		host.server.Stop()
		g := launchGateway(t, host, plaintext+c.config, c.args...)
		if code := g.Wait(); code != systest.ExitConfig && code != systest.ExitFailed {
			t.Errorf("exit code %d, want that of a configuration error or a failure", code)
		}
		systest.Until(t, c.want, func() bool { return strings.Contains(g.Output(), c.want) })
		if text := g.Output(); strings.Contains(text, "panic") {
			t.Error(text)
		}
	}
}

func TestIdleGatewayReleasesProxiesBeforeExit(t *testing.T) {
	systest.Long(t)
	host := startControlPlane(t, snapshot(t, fail))
	host.locked(func() { host.releaseAfter = 4 })
	g := startGateway(t, host, plainLoopback)
	g.Signal(syscall.SIGTERM)
	g.expectDrained()
	host.locked(func() {
		if host.releaseAfter > 0 {
			t.Errorf("the gateway exited %d reports before its proxies were released", host.releaseAfter)
		}
	})
}
