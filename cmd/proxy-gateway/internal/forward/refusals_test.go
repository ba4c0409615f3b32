package forward_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/cmd/internal/wire"
	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/forward"
	"github.com/dodona-project/dodona/internal/testing/proxytest"
	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// guardedSite is a gateway with default settings, and proxies that respond as a site would.
type guardedSite struct {
	mockPool
	seen  atomic.Int64 // requests and tunnels to shop.example
	exits []atomic.Int64
}

// startGuarded calls decide for each request to shop.example. It returns a status, optionally
// followed by header lines.
func startGuarded(t *testing.T, n int, change func(*rule), decide func(exit int, q *http.Request) string) *guardedSite {
	s := &guardedSite{exits: make([]atomic.Int64, n)}
	var servers []*proxytest.Server
	for exit := range n {
		servers = append(servers, proxytest.Start(t, proxytest.Options{Protocol: httpProxy, Talk: func(c net.Conn) {
			for in := bufio.NewReader(c); ; {
				q, err := http.ReadRequest(in)
				if err != nil {
					return
				}
				status := "200 OK"
				if strings.HasPrefix(q.Host, "shop.example") {
					s.seen.Add(1)
					s.exits[exit].Add(1)
					status = decide(exit, q)
				}
				_, _ = io.Copy(io.Discard, q.Body)
				_, _ = fmt.Fprintf(c, "HTTP/1.1 %s\r\nContent-Length: 0\r\n\r\n", status)
			}
		}}))
	}
	s.rule = through(t, servers...)
	s.rule.turn = &atomic.Int64{}
	if change != nil {
		change(s.rule)
	}
	s.gateway = start(t, func(o *forward.Options) {
		unhurried(o)
		o.Sessions = true
	}, s.rule)
	return s
}

func shopRequest(method, path string, headers ...string) string {
	lines := append([]string{method + " http://shop.example" + path + " HTTP/1.1", "Host: shop.example"}, headers...)
	return strings.Join(lines, "\r\n") + "\r\n\r\n"
}

// together sends requests concurrently, and counts their statuses.
func (s *guardedSite) together(n int, text string) map[int]int {
	var mu sync.Mutex
	var wg sync.WaitGroup
	statuses := map[int]int{}
	for range n {
		wg.Go(func() {
			conn := s.dial()
			got := talk(s.t, conn, bufio.NewReader(conn), http.MethodGet, text)
			mu.Lock()
			defer mu.Unlock()
			statuses[got.status]++
		})
	}
	wg.Wait()
	return statuses
}

const slowDown = "429 No\r\nRetry-After: 600"

func always(status string) func(int, *http.Request) string {
	return func(int, *http.Request) string { return status }
}

func waitFor(limit time.Duration) func(*rule) {
	return func(r *rule) { r.OnUnavailable, r.WaitTimeout = wait, limit }
}

func TestPausedSiteGetsNothing(t *testing.T) {
	for name, change := range map[string]func(*rule){
		"defaults":     nil,
		"ban statuses": func(r *rule) { r.BanStatuses = []uint32{403, 429} },
		"wait":         waitFor(time.Millisecond),
		"direct":       func(r *rule) { r.OnUnavailable = direct },
	} {
		t.Run(name, func(t *testing.T) {
			s := startGuarded(t, 8, change, always(slowDown))
			s.repeat(50, getShop)
			for _, text := range []string{getShop, postShop, connectShop, shopRequest("GET", "/", "Cookie: a=1")} {
				got := s.do(text)
				after, _ := strconv.Atoi(got.header.Get("Retry-After"))
				plausible := after > 300 && after <= 600
				if got.status != 429 || !plausible || !strings.Contains(got.body, "shop.example has asked") {
					t.Errorf("%q: %+v", text, got)
				}
			}
			if s.seen.Load() != 8 || s.Stats.Direct.Load() != 0 {
				t.Errorf("the site saw %d requests, want one from each exit", s.seen.Load())
			}
			if got := s.repeat(16, getFrom("other.example")); len(got) != 8 || got[""] > 0 {
				t.Errorf("another site got %v", got)
			}
		})
	}
}

func TestPausedProxyIsBetterThanABannedOne(t *testing.T) {
	var limited atomic.Bool
	s := startGuarded(t, 2, nil, func(exit int, _ *http.Request) string {
		switch {
		case exit == 0:
			return "403 No"
		case limited.Load():
			return slowDown
		}
		return "200 OK"
	})
	s.repeat(2, getShop)
	limited.Store(true)
	for range 5 {
		if got := s.do(getShop); got.status != 429 || s.exits[0].Load() != 1 {
			t.Fatalf("got %+v, and the banned exit sent %d requests", got, s.exits[0].Load())
		}
	}
}

func TestPauseAppliesToTheSameCredentials(t *testing.T) {
	for _, form := range []string{"Authorization: ", "Cookie: a=", "X-Api-Key: ", "Ocp-Apim-Subscription-Key: ", "?key=", "?q=1&API_Key=", "?access_token="} {
		as := func(account string) string {
			if form[0] == '?' {
				return shopRequest("GET", "/"+form+account)
			}
			return shopRequest("GET", "/", form+account)
		}
		s := startGuarded(t, 4, nil, func(_ int, q *http.Request) string {
			if strings.Contains(fmt.Sprint(q.Header, q.URL), "greedy") {
				return slowDown
			}
			return "200 OK"
		})
		s.repeat(20, as("greedy"))
		if s.seen.Load() != 4 {
			t.Errorf("%s: the site saw %d requests of the limited account", form, s.seen.Load())
		}
		for _, text := range []string{getShop, connectShop, as("modest")} {
			if got := s.repeat(8, text); len(got) != 4 || got[""] > 0 {
				t.Errorf("%q: %v", text, got)
			}
		}
	}
}

func TestCursorsAreNotCredentials(t *testing.T) {
	s := startGuarded(t, 4, nil, always(slowDown))
	for i := range 20 {
		s.do(shopRequest("GET", fmt.Sprint("/?page_token=", i), fmt.Sprint("Idempotency-Key: ", i)))
	}
	if s.seen.Load() != 4 {
		t.Errorf("the site saw %d requests", s.seen.Load())
	}
}

// A site may end a login that it sees from a second address.
func TestRefusalKeepsALoginOnItsExit(t *testing.T) {
	for _, status := range []string{"403 No", slowDown} {
		s := startGuarded(t, 3, func(r *rule) {
			r.Stickiness = &controlplanev1.Stickiness{Mode: controlplanev1.Stickiness_MODE_FAILOVER}
		}, func(_ int, q *http.Request) string {
			if q.URL.Path == "/admin" {
				return status
			}
			return "200 OK"
		})
		for _, path := range []string{"/", "/admin", "/"} {
			s.do(shopRequest("GET", path, "Cookie: login=1"))
		}
		if s.exits[0].Load() != s.seen.Load() {
			t.Errorf("%.3s: %d of %d requests used the session's exit", status, s.exits[0].Load(), s.seen.Load())
		}
	}
}

func TestNewCookiesDoNotMultiplyRefusals(t *testing.T) {
	s := startGuarded(t, 8, nil, always(slowDown))
	for i := range 200 {
		s.do(shopRequest("GET", fmt.Sprint("/", i), fmt.Sprint("Cookie: visit=", i)))
	}
	if s.seen.Load() > 210 {
		t.Errorf("200 requests became %d", s.seen.Load())
	}
}

func TestRotatingEndpointIsNotPaused(t *testing.T) {
	var requests atomic.Int64
	s := startGuarded(t, 1, func(r *rule) { r.proxies[0].noReuse = true }, func(int, *http.Request) string {
		if requests.Add(1) == 1 {
			return slowDown
		}
		return "200 OK"
	})
	if got := s.repeat(5, getShop); got[""] != 1 {
		t.Errorf("responses %v", got)
	}
}

func TestRequestsWaitForTheEndOfAPause(t *testing.T) {
	t.Parallel()
	var until atomic.Pointer[time.Time]
	var early atomic.Int64
	s := startGuarded(t, 1, func(r *rule) {
		waitFor(time.Minute)(r)
		r.proxies[0].capacity = 1
	}, func(int, *http.Request) string {
		if until.CompareAndSwap(nil, new(time.Now().Add(time.Second))) {
			return "429 No\r\nRetry-After: 1"
		}
		if time.Now().Before(*until.Load()) {
			early.Add(1)
		}
		return "200 OK"
	})
	if got := s.together(12, getShop); got[200] != 12 || s.seen.Load() != 13 || early.Load() > 0 {
		t.Errorf("responses %v; the site saw %d requests, %d during the pause", got, s.seen.Load(), early.Load())
	}
}

func TestPausedRequestsDoNotHoldUpOtherSites(t *testing.T) {
	s := startGuarded(t, 1, func(r *rule) {
		waitFor(time.Hour)(r)
		r.proxies[0].capacity = 1
	}, always(slowDown))
	waiting := s.dial()
	_, _ = io.WriteString(waiting, getShop)
	systest.Until(t, "the request to wait", func() bool { return s.Stats.Waiting.Load() == 1 })
	if got := s.do(getFrom("other.example")); got.status != 200 {
		t.Errorf("another site got %+v", got)
	}
	_ = waiting.Close()
	systest.Until(t, "the wait to end with its client", func() bool { return s.Stats.Waiting.Load() == 0 })
}

func TestSessionsAndPauses(t *testing.T) {
	for mode, want := range map[controlplanev1.Stickiness_Mode]int{controlplanev1.Stickiness_MODE_FAILOVER: 0, controlplanev1.Stickiness_MODE_STRICT: 6} {
		var limited atomic.Bool
		s := startGuarded(t, 3, func(r *rule) { r.Stickiness = &controlplanev1.Stickiness{Mode: mode} }, func(exit int, _ *http.Request) string {
			if exit == 0 && limited.Load() {
				return slowDown
			}
			return "200 OK"
		})
		s.do(getShop)
		limited.Store(true)
		if got := s.repeat(6, getShop); len(got) != 1 || got[""] != want || s.exits[0].Load() != 2 {
			t.Errorf("%v: responses %v, and the paused exit sent %d requests", mode, got, s.exits[0].Load())
		}
	}
}

func TestReportedPauseAppliesToItsClient(t *testing.T) {
	p := startMocks(t, 2, withLogins)
	tunnel := strings.Replace(getAs("al:x"), "GET http://shop.example/ ", "CONNECT shop.example:443 ", 1)
	if !strings.HasPrefix(tunnel, "CONNECT") {
		t.Fatalf("no tunnel: %q", tunnel)
	}
	for i, m := range p.mocks {
		if got := p.do(banAs("al:x", "url=https://shop.example/&status=429&retry_after=600&proxy="+m.id)); got.status != 200 {
			t.Fatalf("got %+v", got)
		}
		if got := p.repeat(4, tunnel); got[m.id] > 0 || got[""] != 4*i {
			t.Errorf("after %d reports: %v", i+1, got)
		}
	}
	if got := p.repeat(4, getAs("bo:y")); len(got) != 2 || got[""] > 0 {
		t.Errorf("another client got %v", got)
	}
}

func TestRatePerSiteAndExit(t *testing.T) {
	for _, text := range []string{getShop, postShop, connectShop} {
		s := startGuarded(t, 4, func(r *rule) { r.SiteRequests, r.SitePeriod = 5, time.Hour }, always("200 OK"))
		s.repeat(10, text)
		got := s.together(30, getShop)
		if got[200] != 10 || got[429] != 20 {
			t.Errorf("%.7s: responses %v", text, got)
		}
		for i := range s.exits {
			if n := s.exits[i].Load(); n != 5 {
				t.Errorf("%.7s: exit %d sent %d requests", text, i, n)
			}
		}
		if got := s.do(text); !strings.Contains(got.body, "perSite limit of 5 in 1h") {
			t.Errorf("got %+v", got)
		}
		if got := s.repeat(20, getFrom("other.example")); got[""] > 0 {
			t.Errorf("another site got %v", got)
		}
	}
}

func TestForbiddenExitsAreSuspendedByDefault(t *testing.T) {
	for _, concurrent := range []bool{false, true} {
		var banning atomic.Bool
		s := startGuarded(t, 8, nil, func(exit int, _ *http.Request) string {
			if exit < 3 && banning.Load() {
				return "403 No"
			}
			return "200 OK"
		})
		s.repeat(8, getShop)
		banning.Store(true)
		if concurrent && s.together(48, getShop)[200] != 48 {
			t.Error("a concurrent request failed")
		}
		if got := s.repeat(48, getShop); got[""] > 0 || len(got) != 5 || s.Ejected() != 3 {
			t.Errorf("responses %v, %d suspended", got, s.Ejected())
		}
	}
}

func TestForbiddenPageCostsOneExtraRequest(t *testing.T) {
	for name, change := range map[string]func(*rule){"defaults": nil, "ban status": func(r *rule) { r.BanStatuses = []uint32{403} }} {
		s := startGuarded(t, 8, change, func(_ int, q *http.Request) string {
			if q.URL.Path == "/admin" && q.Header.Get("Cookie") != "admin" {
				return "403 No"
			}
			return "200 OK"
		})
		if got := s.together(12, shopRequest("GET", "/admin")); got[403] != 12 {
			t.Errorf("%s: responses %v", name, got)
		}
		for range 20 {
			s.do(shopRequest("GET", "/admin"))
			s.do(shopRequest("GET", "/admin", "Cookie: admin"))
			s.do(getShop)
		}
		if s.seen.Load() != 12+60+1 || len(s.blamed()) > 0 {
			t.Errorf("%s: 72 requests became %d; blamed %v", name, s.seen.Load(), s.blamed())
		}
		if got := s.repeat(16, getShop); len(got) != 8 {
			t.Errorf("%s: other pages got %v", name, got)
		}
	}
}

func TestRefusedWritesAreNotRepeated(t *testing.T) {
	for _, status := range []string{"403 No", slowDown} {
		for _, method := range []string{"POST", "PUT", "DELETE"} {
			s := startGuarded(t, 4, waitFor(time.Hour), always(status))
			if got := s.do(shopRequest(method, "/")); got.header.Get(wire.ProxyIDHeader) == "" || s.seen.Load() != 1 {
				t.Errorf("%s, %.3s: delivered %d times", method, status, s.seen.Load())
			}
		}
	}
}

func TestWrongPasswordSuspendsNoProxy(t *testing.T) {
	s := startGuarded(t, 4, nil, func(_ int, q *http.Request) string {
		if body, _ := io.ReadAll(q.Body); string(body) != "right" {
			return "403 No"
		}
		return "200 OK"
	})
	for _, password := range []string{"wrong", "right", "wrong", "right"} {
		s.do(shopRequest("POST", "/login", "Content-Length: 5") + password)
	}
	if got := s.blamed(); len(got) > 0 {
		t.Errorf("blamed %v", got)
	}
}
