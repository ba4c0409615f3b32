package gateway

import (
	"context"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// timedResponse is the response to a request during an outage.
type timedResponse struct {
	response
	begin, end time.Time
}

// During an outage of a control plane whose clock is an hour off, a gateway uses each
// proxy until that proxy or the snapshot expires. It then rejects requests, without
// falling back to direct connections, and is not ready. An open tunnel continues until
// its proxy may have been reassigned. The gateway never connects elsewhere or writes a file.
func TestControlPlaneAway(t *testing.T) {
	systest.Long(t)
	const usable = 4 * time.Second
	content, shortServer := snapshot(t, direct), startProxy(t, "short")
	long, short := content.GetProxies()[0], assigned(shortServer)
	content.Proxies = append(content.Proxies, short)
	host := startControlPlane(t, content)
	host.validity, host.maxStale, host.skew = 2*usable, 2*usable, -time.Hour
	host.usable = map[string]time.Duration{short.GetProxyId(): usable, long.GetProxyId(): time.Hour}
	g := startGateway(t, host, plainLoopback)
	g.refresh()
	g.awaitReadiness(200, "")
	var sent time.Time
	host.locked(func() { sent = host.sent })
	received := time.Now() // the snapshot arrived between sent and received
	host.server.Stop()
	tunnel := g.tunnel("")

	var responses [3][]timedResponse
	ctx, stop := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stop()
	for i := range responses {
		clients.Go(func() {
			for backoff.Sleep(ctx, 10*time.Millisecond) == nil {
				begin := time.Now()
				resp, err := fetch(g.url(nil))
				if err != nil {
					t.Error(err)
					return
				}
				responses[i] = append(responses[i], timedResponse{resp, begin, time.Now()})
			}
		})
	}
	known := []string{host.address, g.clients, g.admin, address(short), address(long)}
	for ; time.Since(received) < host.validity+500*time.Millisecond && !t.Failed(); time.Sleep(40 * time.Millisecond) {
		g.checkResources(known)
	}
	if code, text := g.get("/readyz"); code != 503 || strings.Contains(text, "serving") {
		t.Errorf("/readyz returned %d %q", code, text)
	}
	stop()
	clients.Wait()
	bodies := map[string]int{}
	for _, r := range slices.Concat(responses[:]...) {
		bodies[r.body]++
		switch proxyStatus := r.header.Get("Proxy-Status"); {
		case r.status == 200 && r.body == "hello short" && r.begin.After(received.Add(usable)):
			t.Errorf("a proxy was used %v after it expired", r.begin.Sub(received.Add(usable)))
		case r.status == 200 && r.begin.After(received.Add(host.validity)):
			t.Errorf("a request was forwarded %v after the snapshot expired", r.begin.Sub(received.Add(host.validity)))
		case r.status != 200 && r.end.Before(sent.Add(host.validity)):
			t.Errorf("%v before the snapshot expired: %d %s", sent.Add(host.validity).Sub(r.end), r.status, r.body)
		case r.status != 200 && (r.status != 503 || !strings.HasPrefix(proxyStatus, "proxy-gateway; error=destination_unavailable")):
			t.Errorf("after the snapshot expired: %d, %s", r.status, proxyStatus)
		}
	}
	if bodies["hello short"] == 0 || bodies["hello shop.example"] == 0 {
		t.Errorf("responses: %v, want some through each proxy", bodies)
	}

	tunnel.request(t)
	if !tunnel.closed() {
		t.Error("the tunnel stayed open")
	}
	if took := time.Since(sent); took < host.maxStale+10*time.Second-500*time.Millisecond {
		t.Errorf("the tunnel was closed after only %v", took)
	}
	if code, _ := g.get("/healthz"); code != 200 {
		t.Errorf("/healthz returned %d", code)
	}
	systest.Until(t, "the connections to the proxies to close", func() bool { return shortServer.Open() == 0 && !slices.Contains(g.peers(), address(long)) })
	g.checkResources(known)
}

func address(p *controlplanev1.Proxy) string {
	return net.JoinHostPort(p.GetHost(), strconv.Itoa(int(p.GetPort())))
}

// A snapshot that arrives while the gateway is frozen expires no later than if it had
// been read immediately, because its proxies may then be reassigned.
func TestStandsStill(t *testing.T) {
	systest.Long(t)
	host := startControlPlane(t, snapshot(t, direct))
	host.validity, host.maxStale = 4*time.Second, 4*time.Second
	g := startGateway(t, host, plainLoopback)
	g.refresh()
	g.awaitReadiness(200, "")
	g.Signal(syscall.SIGSTOP)
	systest.Until(t, "the gateway to freeze", func() bool {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", g.PID()))
		return err != nil || strings.Contains(string(text), ") T ")
	})
	host.push()
	host.await(t, "the third snapshot", func() bool { return host.version == 3 })
	expiry := time.Now().Add(host.validity) // or earlier
	time.Sleep(host.validity * 5 / 8)
	host.server.Stop()
	g.Signal(syscall.SIGCONT)
	for late := 0; late == 0 || time.Since(expiry) < time.Second; time.Sleep(5 * time.Millisecond) {
		began := time.Now()
		if got := g.request(nil); !began.Before(expiry) {
			if late++; got.status != 503 {
				t.Fatalf("%v after the snapshot expired: %+v", began.Sub(expiry), got)
			}
		}
	}
	if code, text := g.get("/readyz"); code != 503 {
		t.Errorf("/readyz returned %d %q", code, text)
	}
}

func TestOutageGraceKeepsOnlySharedProxies(t *testing.T) {
	systest.Long(t)
	content, exclusive := snapshot(t, direct), assigned(startProxy(t, "exclusive"))
	exclusive.Upstream, exclusive.UsableUntil = "exclusive", nil
	content.Proxies = append(content.Proxies, exclusive)
	content.Routings[0].Upstreams = append(content.Routings[0].Upstreams, &controlplanev1.UpstreamRef{Name: "exclusive", Weight: 1})
	content.OutageGrace = &controlplanev1.OutageGrace{Duration: durationpb.New(time.Hour), SharedUpstreams: []string{"test"}}
	host := startControlPlane(t, content)
	host.validity, host.maxStale, host.margin = 4*time.Second, 4*time.Second, durationpb.New(0)
	g := startGateway(t, host, plainLoopback)
	g.awaitReadiness(200, "")
	tunnels := map[string]clientConn{}
	systest.Until(t, "a tunnel through each proxy", func() bool {
		g.refresh()
		c := g.tunnel("")
		tunnels[c.request(t)] = c
		return len(tunnels) == 2
	})
	host.server.Stop()

	if !tunnels["hello exclusive"].closed() {
		t.Fatal("the tunnel through the exclusive proxy stayed open")
	}
	for _, c := range []clientConn{tunnels["hello shop.example"], g.tunnel(""), g.tunnel(""), g.tunnel("")} {
		if got := c.request(t); got != "hello shop.example" {
			t.Errorf("got %q, want the shared proxy's target", got)
		}
	}
	if code, text := g.get("/readyz"); code != 200 {
		t.Errorf("/readyz returned %d %q", code, text)
	}
}
