package forward_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/cmd/internal/wire"
	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/forward"
	"github.com/dodona-project/dodona/internal/testing/proxytest"
	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"github.com/dodona-project/dodona/sdk/worker"
)

// Faults of a mock proxy, besides HTTP statuses.
const (
	drops = 1 + iota
	hangs
)

// mock is an HTTP proxy that responds by itself. Its fault applies to plain requests, and
// it cannot reach dead.example.
type mock struct {
	id                      string
	fault, failed, requests atomic.Int64
}

func (m *mock) serve(c net.Conn) {
	for in := bufio.NewReader(c); ; {
		q, err := http.ReadRequest(in)
		if err != nil {
			return
		}
		_, _ = io.Copy(io.Discard, q.Body)
		m.requests.Add(1)
		fault := m.fault.Load()
		switch {
		case strings.HasPrefix(q.Host, "dead.example"):
			fault = 503
		case q.Method == http.MethodConnect:
			_, _ = io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
			continue
		case fault == 0:
			_, _ = io.WriteString(c, ok)
			continue
		}
		if m.failed.Add(1); fault == drops {
			return
		}
		if fault != hangs {
			_, _ = fmt.Fprintf(c, "HTTP/1.1 %d No\r\nContent-Length: 4\r\n\r\nmock", fault)
		}
	}
}

// mockPool is a gateway with mock proxies in round-robin and a manual ejection clock.
type mockPool struct {
	*gateway
	rule  *rule
	mocks []*mock
	clock atomic.Int64
	conn  net.Conn
	in    *bufio.Reader
}

func startMocks(t testing.TB, n int, change func(*forward.Options, *rule)) *mockPool {
	p := &mockPool{}
	var servers []*proxytest.Server
	for range n {
		m := &mock{}
		s := proxytest.Start(t, proxytest.Options{Protocol: httpProxy, Talk: m.serve})
		m.id = s.Proxy().GetProxyId()
		p.mocks, servers = append(p.mocks, m), append(servers, s)
	}
	p.rule = through(t, servers...)
	p.rule.turn, p.rule.BanStatuses = &atomic.Int64{}, []uint32{418}
	p.gateway = start(t, func(o *forward.Options) {
		unhurried(o)
		o.Ejection.Now = func() time.Time { return time.Unix(1e9, p.clock.Load()) }
		if change != nil {
			change(o, p.rule)
		}
	}, p.rule)
	return p
}

func (p *mockPool) do(text string) reply {
	p.t.Helper()
	if p.conn == nil {
		p.conn = p.dial()
		p.in = bufio.NewReader(p.conn)
	}
	_ = p.conn.SetDeadline(time.Now().Add(patience))
	method, _, _ := strings.Cut(text, " ")
	got := talk(p.t, p.conn, p.in, method, text)
	if got.close || method == http.MethodConnect {
		_ = p.conn.Close()
		p.conn = nil
	}
	return got
}

// repeat counts the successful responses by proxy, and the others under "".
func (p *mockPool) repeat(n int, text string) map[string]int {
	counts := map[string]int{}
	for range n {
		if got := p.do(text); got.status == 200 {
			counts[got.header.Get(wire.ProxyIDHeader)]++
		} else {
			counts[""]++
		}
	}
	return counts
}

// changes lists the reported ejections, bans and restorations of a proxy.
func (p *mockPool) changes(m *mock) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	var list []string
	for _, o := range p.outcomes {
		if o.ProxyID == m.id && o.Verdict > controlplanev1.Outcome_VERDICT_PROXY {
			list = append(list, fmt.Sprint(strings.TrimPrefix(o.Verdict.String(), "VERDICT_"), " ", o.EjectedFor))
		}
	}
	return strings.Join(list, ", ")
}

func TestBadProxyLeavesRotationAndReturns(t *testing.T) {
	systest.Long(t)
	for name, fault := range map[string]int64{"drops": drops, "hangs": hangs, "502": 502, "403": 403, "418": 418, "407": 407} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := startMocks(t, 3, func(o *forward.Options, _ *rule) {
				if fault == hangs {
					o.Limits.Response = 3 * time.Second
				}
			})
			bad := p.mocks[0]
			p.repeat(6, getShop)
			bad.fault.Store(fault)
			got := p.repeat(2000, getShop)
			t.Logf("%d failed attempts, %d failed requests", bad.failed.Load(), got[""])
			if got[""] > 10 || bad.failed.Load() > 5 || p.Ejected() != 1 {
				t.Errorf("responses %v, %d ejected", got, p.Ejected())
			}
			bad.fault.Store(0)
			p.clock.Add(int64(10 * time.Second))
			if got := p.repeat(30, getShop); got[bad.id] < 9 || p.Ejected() != 0 {
				t.Errorf("after %s recovered: %v", bad.id, got)
			}
		})
	}
}

func TestEjectionBacksOff(t *testing.T) {
	for fault, want := range map[int64]string{
		407: "EJECTED 10s, EJECTED 20s, EJECTED 30s, RESTORED 0s, EJECTED 30s, RESTORED 0s, EJECTED 10s",
		502: "BANNED 10s, BANNED 20s, BANNED 30s, BANNED 30s, BANNED 10s", // for the one site
	} {
		p := startMocks(t, 3, func(o *forward.Options, _ *rule) { o.Ejection.MaxDuration = 30 * time.Second })
		bad := p.mocks[0]
		for _, step := range []struct{ seconds, fault, failed int64 }{
			{0, fault, 3}, {9, fault, 3}, {1, fault, 4}, {19, fault, 4}, {1, fault, 5}, {30, 0, 5}, {0, fault, 8}, {30, 0, 8}, {60, 0, 8}, {0, fault, 11},
		} {
			bad.fault.Store(step.fault)
			p.clock.Add(step.seconds * int64(time.Second))
			if got := p.repeat(20, getShop); got[""] > 0 || bad.failed.Load() != step.failed {
				t.Fatalf("%+v: responses %v, %d failed attempts", step, got, bad.failed.Load())
			}
		}
		if got := p.changes(bad); got != want {
			t.Errorf("reported %s, want %s", got, want)
		}
		p.view.set(&rule{Routing: p.rule.Routing, proxies: p.rule.proxies[:1]})
		p.Changed()
		p.do(getShop)
		if bad.failed.Load() == 11 {
			t.Error("the only remaining proxy was not used")
		}
		p.view.set()
		p.Changed()
		if p.Ejected() != 0 {
			t.Error("a removed proxy still counts as ejected")
		}
	}
}

func TestEjectionCap(t *testing.T) {
	for percent, want := range map[float64]int64{-1: 0, 25: 1, 50: 2, 0: 3, 100: 3} {
		p := startMocks(t, 4, func(o *forward.Options, _ *rule) { o.Ejection.MaxPercent, o.Limits.Retries = percent, 3 })
		for _, m := range p.mocks[1:] {
			m.fault.Store(502)
		}
		if got := p.repeat(40, getShop); got[""] > 0 || p.Ejected() != want {
			t.Errorf("cap %v: responses %v, %d ejected, want %d", percent, got, p.Ejected(), want)
		}
	}
}

func TestTunnelsDoNotHideDroppedRequests(t *testing.T) {
	p := startMocks(t, 3, nil)
	p.mocks[0].fault.Store(drops)
	for range 3 {
		p.repeat(3, connectShop)
		p.repeat(3, getShop)
	}
	p.clock.Add(int64(10 * time.Second))
	p.repeat(3, connectShop)
	if got := p.changes(p.mocks[0]); got != "BANNED 10s" {
		t.Errorf("reported %q", got)
	}
}

func TestDeadTargetBlamesNoProxy(t *testing.T) {
	p := startMocks(t, 4, nil)
	for text, want := range map[string]int{getShop: 503, postShop: 503, connectShop: 502} {
		for i := range 54 {
			if got := p.do(strings.ReplaceAll(text, "shop.", "dead.")); got.status != want {
				t.Fatalf("%q: %+v", text, got)
			}
			if i%18 == 0 {
				p.do(text)
			}
		}
	}
	// An outage that ends.
	for _, fault := range []int64{502, 0, 418, 0, 403, 0} {
		for _, m := range p.mocks {
			m.fault.Store(fault)
		}
		p.repeat(20, postShop)
		p.repeat(20, getShop)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if i := slices.IndexFunc(p.outcomes, func(o worker.Outcome) bool {
		return !o.Success && o.Verdict != controlplanev1.Outcome_VERDICT_INCONCLUSIVE
	}); i >= 0 {
		t.Errorf("reported %+v", p.outcomes[i])
	}
}

func TestBanAppliesToOneRouting(t *testing.T) {
	p := startMocks(t, 2, func(_ *forward.Options, r *rule) { r.BanDuration = time.Hour })
	other := &rule{Routing: worker.Routing{Name: "other", OnUnavailable: fail}, proxies: p.rule.proxies}
	other.match = func(q *worker.Request) bool { return q.Target.Name == "other.example" }
	p.view.set(other, p.rule)
	p.mocks[0].fault.Store(418)
	if got := p.repeat(6, getShop); got[""] > 0 || p.mocks[0].failed.Load() != 1 || p.changes(p.mocks[0]) != "BANNED 1h0m0s" {
		t.Errorf("responses %v, reported %q", got, p.changes(p.mocks[0]))
	}
	if got := p.do(strings.ReplaceAll(getShop, "shop.", "other.")); got.status != 418 {
		t.Errorf("a routing without ban statuses got %+v", got)
	}
}

func TestPOSTIsNeverResent(t *testing.T) {
	for _, fault := range []int64{drops, 502, 403, 418, 407} {
		p := startMocks(t, 2, nil)
		p.repeat(4, getShop)
		p.mocks[0].fault.Store(fault)
		got := p.repeat(30, postShop)
		if sent := p.mocks[0].requests.Load() + p.mocks[1].requests.Load(); sent != 34 || got[""] > 5 || p.Ejected() != 1 {
			t.Errorf("fault %d: %d of 34 requests sent, responses %v, %d ejected", fault, sent, got, p.Ejected())
		}
	}
}

func TestProxyThatClosesReusedConnections(t *testing.T) {
	s := proxytest.Start(t, proxytest.Options{Protocol: httpProxy, Talk: func(c net.Conn) {
		in := bufio.NewReader(c)
		if q, err := http.ReadRequest(in); err == nil {
			body, _ := io.ReadAll(q.Body)
			_, _ = fmt.Fprintf(c, "HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", len(body), body)
			_, _ = http.ReadRequest(in)
		}
	}})
	p := &mockPool{gateway: start(t, nil, through(t, s))}
	for _, method := range []string{"PUT", "POST"} {
		for range 6 {
			if got := p.do(strings.Replace(postShop, "POST", method, 1)); got.body != "abc" {
				t.Fatalf("%s: %+v", method, got)
			}
		}
	}
	if n := p.Stats.Replayed.Load(); n != 3 || strings.Contains(fmt.Sprint(p.seen()), "false") {
		t.Errorf("%d replays, want 3; reported %v", n, p.seen())
	}
}

func TestNoHealthyProxy(t *testing.T) {
	if got := startMocks(t, 0, nil).do(getShop); got.status != 503 || !strings.Contains(got.body, "no healthy proxy") {
		t.Errorf("got %+v", got)
	}
}

func TestHungProxyIsEjectedWhenClientsTimeOutFirst(t *testing.T) {
	systest.Long(t)
	for name, text := range map[string]string{"GET": getShop, "CONNECT": connectShop} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			hung := proxytest.Start(t, proxytest.Options{Protocol: httpProxy, Talk: func(c net.Conn) { _, _ = io.Copy(io.Discard, c) }})
			r := through(t, hung, proxytest.Start(t, proxytest.Options{Protocol: httpProxy, Talk: (&mock{}).serve}))
			r.turn = &atomic.Int64{}
			g := start(t, func(o *forward.Options) { o.Limits.Response, o.Dialer.HandshakeTimeout = time.Hour, 0 }, r)
			for sent := 0; g.Ejected() == 0; sent++ {
				if sent == 30 {
					t.Fatalf("not ejected; reported %v", g.seen())
				}
				conn := g.dial()
				_ = conn.SetDeadline(time.Now().Add(1500 * time.Millisecond))
				_, _ = io.WriteString(conn, text)
				_, _ = conn.Read(make([]byte, 1024))
				_ = conn.Close()
			}
		})
	}
}
