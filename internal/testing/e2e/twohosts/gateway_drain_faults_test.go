//go:build faults

package twohosts

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/testing/e2e/workload"
	"github.com/dodona-project/dodona/internal/testing/proxytest"
	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// A dead worker's proxies are released no sooner than forceReleaseIn after its last
// report: maxStaleAge, 10 s to close its connections, and 10 s more.
const (
	gatewayStale   = 2 * time.Second
	forceReleaseIn = gatewayStale + 20*time.Second
	sessionTTL     = 30 * time.Second
)

// allowLoopback lets a host check proxies on this machine.
const allowLoopback = "plugins:\n  probe:\n    proxy:\n      env:\n        PROBE_ALLOW: loopback\n"

// Under load and on either store, a proxy that is being extracted gets no new
// requests, and is handed out only when its tunnels have closed. If the gateway is
// killed during a drain, the proxy is handed out too, but not before a live gateway
// would have closed its tunnels.
func TestGatewayDrains(t *testing.T) {
	systest.Long(t)
	t.Run("bbolt", func(t *testing.T) {
		t.Parallel()
		h := systest.NewHost(t)
		h.Configure(allowLoopback)
		h.Serve()
		gatewayDrains(t, h)
	})
	t.Run("redis", func(t *testing.T) {
		t.Parallel()
		p := newPair(t)
		for _, h := range p.hosts {
			h.Configure(allowLoopback)
		}
		p.start()
		gatewayDrains(t, p.hosts[0])
	})
}

func gatewayDrains(t *testing.T, host *systest.Host) {
	origin := systest.Serve(t, func(w http.ResponseWriter, r *http.Request) { _, _ = io.WriteString(w, r.Host) })
	var doc strings.Builder
	doc.WriteString("cluster: {id: east}\nupstreams:\n")
	servers := map[string]*proxytest.Server{}
	for _, name := range []string{"first", "second", "rest"} {
		s := proxytest.Start(t, proxytest.Options{Protocol: controlplanev1.Proxy_PROTOCOL_SOCKS5, Hosts: map[string]string{name + ".example:80": origin}})
		servers[name] = s
		fmt.Fprintf(&doc, "  - {name: %s, protocol: socks5, allowAddresses: [loopback], source: {type: static, proxies: ['127.0.0.1:%d']}}\n", name, s.Proxy().GetPort())
	}
	doc.WriteString("routings:\n")
	for name := range servers {
		fmt.Fprintf(&doc, "  - {name: %[1]s, match: {hosts: [%[1]s.example]}, upstreams: [{name: %[1]s}]}\n", name)
	}
	fmt.Fprintf(&doc, "allocation: {snapshotValidity: 2s, maxStaleAge: %v, safetyMargin: 1s}\n", gatewayStale)
	pools := controlplanev1.NewPoolAdminClient(host.Dial())
	workload.PublishPool(t, pools, doc.String())

	gw := startGateway(host)
	client := &http.Client{Timeout: systest.Patience, Transport: &http.Transport{MaxIdleConnsPerHost: 8, Proxy: http.ProxyURL(&url.URL{Scheme: "http", Host: gw.listen})}}
	t.Cleanup(client.CloseIdleConnections)
	get := func(name string) (int, error) {
		resp, err := client.Get("http://" + name + ".example/")
		if err != nil {
			return 0, err
		}
		defer func() { _ = resp.Body.Close() }()
		_, err = io.Copy(io.Discard, resp.Body)
		return resp.StatusCode, err
	}
	for name := range servers {
		systest.Until(t, "a request to be routed to "+name, func() bool { code, _ := get(name); return code == 200 })
	}
	var work sync.WaitGroup
	var served, failed atomic.Int64
	stop := make(chan struct{})
	for range 4 {
		work.Go(func() {
			for {
				select {
				case <-stop:
					return
				case <-time.After(2 * time.Millisecond):
				}
				if code, err := get("rest"); code != 200 || err != nil {
					failed.Add(1)
				}
				served.Add(1)
			}
		})
	}
	endLoad := sync.OnceFunc(func() { close(stop); work.Wait() })
	defer endLoad()

	extract := func(upstream string) bool {
		reply, err := pools.Extract(t.Context(), &controlplanev1.ExtractRequest{IdempotencyKey: "key-" + upstream, Upstream: upstream, Count: 1})
		if err != nil && status.Code(err) != codes.ResourceExhausted && status.Code(err) != codes.Unavailable {
			t.Fatal(err)
		}
		return err == nil && len(reply.GetProxies()) == 1
	}
	// startDrain starts a drain that an open tunnel blocks, and waits until the gateway
	// routes no new request to the proxy.
	startDrain := func(name string) net.Conn {
		conn := gw.tunnel(t, name+".example:80")
		if extract(name) {
			t.Fatalf("%s is extracted while it is used", name)
		}
		systest.Until(t, "nothing new to be routed to "+name, func() bool { code, _ := get(name); return code == 503 })
		systest.Until(t, "the host to know the drain", func() bool { return workerStatus(t, pools).GetDrainingProxies() == 1 })
		return conn
	}

	conn := startDrain("first")
	for end := time.Now().Add(5 * time.Second); time.Now().Before(end); time.Sleep(50 * time.Millisecond) { // more than two reports
		if extract("first") {
			t.Fatal("a proxy is extracted while a tunnel runs through it")
		}
		if code, err := get("first"); code != 503 || err != nil {
			t.Fatalf("a request to it is answered %d, %v", code, err)
		}
	}
	if _, err := io.WriteString(conn, "GET / HTTP/1.1\r\nHost: first.example\r\nConnection: close\r\n\r\n"); err != nil {
		t.Error(err)
	}
	if text, err := io.ReadAll(conn); err != nil || !strings.HasSuffix(string(text), "first.example") {
		t.Errorf("the tunnel gives %q, %v", text, err)
	}
	_ = conn.Close()
	systest.Until(t, "it to be extracted", func() bool { return extract("first") })
	systest.Until(t, "nothing to be open to it", func() bool { return servers["first"].Open() == 0 })

	_ = startDrain("second")
	endLoad()
	if failed.Load() > 0 || served.Load() == 0 {
		t.Errorf("%d of %d requests failed", failed.Load(), served.Load())
	}
	gw.Kill()
	last := workerStatus(t, pools).GetSessionExpiresAt().AsTime().Add(-sessionTTL)
	systest.Until(t, "the dead gateway's proxy to be extracted", func() bool { return extract("second") })
	took := time.Since(last)
	if took < forceReleaseIn {
		t.Errorf("extracted %v after the last report: %v is the least", took, forceReleaseIn)
	}
	reply, err := pools.ListProxies(t.Context(), &controlplanev1.ListProxiesRequest{})
	systest.Must(t, err)
	for _, p := range reply.GetProxies() {
		if p.GetProxy().GetUpstream() != "second" {
			continue
		}
		ticket, err := pools.BeginDrain(t.Context(), &controlplanev1.BeginDrainRequest{ProxyId: p.GetProxy().GetProxyId(), Reason: "look"})
		if err != nil || ticket.GetState() != controlplanev1.DrainTicket_STATE_FORCE_RELEASED || p.GetState() != controlplanev1.ProxyStatus_STATE_EXTRACTED {
			t.Errorf("the proxy is %v, its ticket %v, %v", p.GetState(), ticket, err)
		}
	}
}

// workerStatus returns the status of the only worker.
func workerStatus(t *testing.T, pools controlplanev1.PoolAdminClient) *controlplanev1.WorkerStatus {
	t.Helper()
	reply, err := pools.ListWorkers(t.Context(), &controlplanev1.ListWorkersRequest{})
	if err != nil || len(reply.GetWorkers()) != 1 {
		t.Fatalf("the workers are %v, %v", reply.GetWorkers(), err)
	}
	return reply.GetWorkers()[0]
}

type gatewayProcess struct {
	*systest.Process
	listen string
}

func startGateway(host *systest.Host) *gatewayProcess {
	s := host.System
	listen, config := s.Address(), s.Write("gateway.yaml", "controlPlane: {tls: {mode: disabled}}\ngateway: {upstreams: {allow: [loopback]}}\n")
	return &gatewayProcess{s.Start("gateway", nil, s.Program("proxy-gateway"), "-control-plane", host.GRPC,
		"-cluster-id", "east", "-worker-id", "w1", "-instance-id", "i1", "-config", config, "-listen", listen), listen}
}

// tunnel opens a CONNECT tunnel that stays open until the test ends.
func (g *gatewayProcess) tunnel(t *testing.T, to string) net.Conn {
	t.Helper()
	conn, err := net.Dial("tcp", g.listen)
	systest.Must(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(systest.Patience))
	_, err = fmt.Fprintf(conn, "CONNECT %[1]s HTTP/1.1\r\nHost: %[1]s\r\n\r\n", to)
	systest.Must(t, err)
	in := bufio.NewReader(conn) // the target does not speak first
	line, err := in.ReadString('\n')
	if err != nil || !strings.HasPrefix(line, "HTTP/1.1 200 ") {
		t.Fatalf("CONNECT %s is answered %q, %v", to, line, err)
	}
	if line, err := in.ReadString('\n'); err != nil || !strings.HasPrefix(line, "Dodona-Proxy-Id: ") {
		t.Fatalf("got %q, %v, want the proxy ID", line, err)
	}
	if line, err = in.ReadString('\n'); err != nil || line != "\r\n" {
		t.Fatalf("after the answer comes %q, %v", line, err)
	}
	return conn
}
