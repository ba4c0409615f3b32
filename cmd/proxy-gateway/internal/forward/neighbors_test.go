package forward_test

import (
	"bufio"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/forward"
	"github.com/dodona-project/dodona/internal/routing/plan"
	"github.com/dodona-project/dodona/internal/testing/proxytest"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/worker"
)

// planned picks among the proxies of one rule with a real strategy.
type planned struct {
	*routes
	proxies []*proxy
	picker  *plan.Picker
}

func (v planned) Pick(_ *worker.Routing, q *worker.Request, tried []string, accept func(string) bool) (forward.Lease, bool) {
	for skipped := slices.Clone(tried); ; {
		i, found := v.picker.Pick(plan.Key(q.Target.Name), skipped)
		if !found {
			return nil, false
		}
		p := v.proxies[i]
		if (accept == nil || accept(p.id)) && p.take() {
			return &lease{proxy: p}, false
		}
		skipped = append(skipped, p.id)
	}
}

var strategies = []donav1.Algorithm{
	donav1.Algorithm_ALGORITHM_ROUND_ROBIN, donav1.Algorithm_ALGORITHM_RANDOM, donav1.Algorithm_ALGORITHM_LEAST_CONNECTIONS,
	donav1.Algorithm_ALGORITHM_PEAK_EWMA, donav1.Algorithm_ALGORITHM_TIERED, donav1.Algorithm_ALGORITHM_CONSISTENT_HASH,
}

// A failureMode is a failure that requires confirmation.
type failureMode struct {
	name, method string // SOCKS5 counts as a method
	response     string // sent before the connection closes
}

const banned = "HTTP/1.1 403 No\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"

var (
	badGateway   = strings.Replace(banned, "403", "502", 1)
	failureModes = []failureMode{
		{"ban", "GET", banned}, {"502", "GET", badGateway}, {"no response", "GET", ""},
		{"rejected tunnel", "CONNECT", banned}, {"empty tunnel", "CONNECT", granted},
		{"rejected tunnel", "SOCKS5", badGateway}, {"empty tunnel", "SOCKS5", granted},
		{"ban", "POST", banned}, {"502", "POST", badGateway},
	}
)

// exits is a gateway whose proxies a site can refuse. Paths under /broken and the site
// broken.example fail through all of them, and other.example through none.
type exits struct {
	mockPool
	mode    failureMode
	refused []atomic.Bool
	served  sync.Map // the indexes of the exits that have reached a site
}

func startExits(t *testing.T, n int, mode failureMode, strategy donav1.Algorithm, change func(*forward.Options)) *exits {
	e := &exits{mode: mode, refused: make([]atomic.Bool, n)}
	var servers []*proxytest.Server
	for i := range n {
		servers = append(servers, proxytest.Start(t, proxytest.Options{Protocol: httpProxy, Talk: func(c net.Conn) { e.serve(c, i) }}))
	}
	e.rule = through(t, servers...)
	e.rule.BanStatuses, e.rule.BanDuration = []uint32{403}, time.Hour
	var candidates []plan.Candidate
	for i, p := range e.rule.proxies {
		p.id = fmt.Sprintf("p%02d", i)
		candidates = append(candidates, plan.Candidate{ID: p.id, Group: fmt.Sprint(2 * i / n), Weight: 1, Load: &plan.Load{}})
	}
	spec := &donav1.Plan{Algorithm: strategy, GroupTiers: map[string]uint32{"0": 0, "1": 1}, Hash: &donav1.HashPolicy{Source: donav1.HashPolicy_SOURCE_TARGET_HOST}}
	picker, err := plan.New(spec, candidates, 0)
	systest.Must(t, err)
	e.gateway = start(t, func(o *forward.Options) {
		unhurried(o)
		o.Routes = planned{o.Routes.(*routes), e.rule.proxies, picker}
		o.Ejection.Now = func() time.Time { return time.Unix(1e9, e.clock.Load()) }
		if change != nil {
			change(o)
		}
	}, e.rule)
	return e
}

func (e *exits) serve(c net.Conn, exit int) {
	in := bufio.NewReader(c)
	q, err := http.ReadRequest(in)
	if err != nil {
		return
	}
	refused := e.refused[exit].Load() && !strings.HasPrefix(q.Host, "other.")
	if !refused {
		e.served.Store(exit, true)
	}
	switch {
	case refused, strings.Contains(q.RequestURI, "/broken"), strings.HasPrefix(q.Host, "broken."):
		_, _ = io.WriteString(c, e.mode.response)
	case q.Method == http.MethodConnect:
		_, _ = io.WriteString(c, granted)
		replies(len(clientHello("")), serverHello)(c, in)
	default:
		_, _ = io.WriteString(c, strings.Replace(banned, "403", "200", 1))
	}
}

// visit reports whether a request succeeds. A tunnel has no path.
func (e *exits) visit(site, path string) bool {
	switch e.mode.method {
	case "CONNECT":
		_, got := e.handshake(strings.ReplaceAll(connectShop, "shop.example", site))
		return got == serverHello
	case "SOCKS5":
		conn, err := net.Dial("tcp", e.socksAddress())
		systest.Must(e.t, err)
		defer func() { _ = conn.Close() }()
		_, _ = io.WriteString(conn, "\x05\x01\x00\x05\x01\x00\x03"+withLength(1, site)+"\x01\xbb")
		_, _ = io.CopyN(io.Discard, conn, int64(2+len(socksReply("\x00"))))
		_, _ = io.WriteString(conn, clientHello(""))
		got, _ := bufio.NewReader(conn).Peek(len(serverHello))
		return string(got) == serverHello
	}
	return e.do(fmt.Sprintf("%s http://%s%s HTTP/1.1\r\nHost: %[2]s\r\n\r\n", e.mode.method, site, path)).status == 200
}

func (e *exits) visitBroken() {
	if e.mode.method == "GET" || e.mode.method == "POST" {
		e.visit("shop.example", "/broken")
	} else {
		e.visit("broken.example", "")
	}
}

// warmUp makes the proxies proven.
func (e *exits) warmUp() {
	for range 2 * len(e.refused) {
		e.visit("shop.example", "/")
	}
}

// seeds runs a property for pools that depend only on the subtest's name.
func seeds(t *testing.T, property func(t *testing.T, random *rand.Rand, mode failureMode, strategy donav1.Algorithm)) {
	rounds := 4
	if testing.Short() {
		rounds = 1
		t.Run("more seeds", func(t *testing.T) { t.Skip("long test") })
	}
	for seed := range rounds * len(failureModes) * len(strategies) {
		mode, strategy := failureModes[seed%len(failureModes)], strategies[seed/len(failureModes)%len(strategies)]
		t.Run(fmt.Sprint(seed, " ", mode.method, " ", mode.name, " ", strategy), func(t *testing.T) {
			property(t, rand.New(rand.NewPCG(uint64(seed), 1)), mode, strategy)
		})
	}
}

func TestNeighborsThatFailTogether(t *testing.T) {
	for _, mode := range failureModes[:8] { // after a 502, one POST in fifty still tries an unproven proxy
		t.Run(mode.method+" "+mode.name, func(t *testing.T) {
			e := startExits(t, 12, mode, donav1.Algorithm_ALGORITHM_ROUND_ROBIN, nil)
			e.warmUp()
			for i := range 9 {
				e.refused[i].Store(true)
			}
			settled := 3 // requests until one reaches a working proxy
			if mode.method == "POST" {
				settled = 50
			}
			for i := range 100 {
				if !e.visit("shop.example", "/") && i >= settled {
					t.Fatalf("request %d failed", i)
				}
			}
			if e.Ejected() != 9 {
				t.Errorf("%d proxies are avoided, want 9", e.Ejected())
			}
		})
	}
}

func TestFailuresStopWhileOneProxyWorks(t *testing.T) {
	seeds(t, func(t *testing.T, random *rand.Rand, mode failureMode, strategy donav1.Algorithm) {
		n, retries := 4+random.IntN(21), 1+random.IntN(3)
		e := startExits(t, n, mode, strategy, func(o *forward.Options) { o.Limits.Retries = retries })
		e.warmUp()
		bad, order := 2+random.IntN(n-2), random.Perm(n)
		if random.IntN(2) == 0 {
			slices.Sort(order) // neighbors
		}
		for _, i := range order[:bad] {
			e.refused[i].Store(true)
		}
		// Each failed request rules out as many proxies as it has retries.
		most := bad/retries + 1
		if e.mode.name == "ban" { // a page that may be forbidden is retried only once a minute
			most = bad
		}
		if e.mode.method == "POST" {
			most = 12 * (bad + 1) // an ejection takes three confirmations, each of any number of failures
		}
		crawl, failed := random.IntN(3), 0
		for i := range 10*n + 2*most {
			site, path := "shop.example", "/"
			switch {
			case crawl == 1:
				path = fmt.Sprint("/", i)
			case crawl == 2 && e.mode.method != "POST":
				site = fmt.Sprint("shop", i, ".example")
			}
			if !e.visit(site, path) {
				failed++
			}
		}
		if failed > most {
			t.Errorf("%d of %d refused, %d retries, crawl %d: %d requests failed, want at most %d", bad, n, retries, crawl, failed, most)
		}
		for _, i := range order[bad:] {
			if slices.Contains(e.blamed(), e.rule.proxies[i].id) {
				t.Errorf("working proxy %d was blamed", i)
			}
		}
	})
}

func TestBrokenPageBlamesNoProxy(t *testing.T) {
	seeds(t, func(t *testing.T, random *rand.Rand, mode failureMode, strategy donav1.Algorithm) {
		n, retries := 2+random.IntN(15), []int{-1, 1, 2, 3}[random.IntN(4)]
		e := startExits(t, n, mode, strategy, func(o *forward.Options) { o.Limits.Retries = retries })
		// A fixed pattern can keep sending the broken page through the same proxies.
		broken, working := 1+random.IntN(3), 1+random.IntN(3)
		for i := range 20 {
			for range broken {
				e.visitBroken()
			}
			for range working {
				if !e.visit("shop.example", fmt.Sprint("/", i%3)) {
					t.Fatal("a working page failed")
				}
			}
		}
		if got := e.blamed(); len(got) > 0 {
			t.Errorf("%d proxies, %d retries, pattern %d:%d: blamed %v", n, retries, broken, working, got)
		}
	})
}

func TestBrokenPageHidesNoRefusal(t *testing.T) {
	for _, n := range []int{6, 12} {
		e := startExits(t, n, failureModes[0], donav1.Algorithm_ALGORITHM_ROUND_ROBIN, nil)
		e.warmUp()
		for i := range n - 3 {
			e.refused[i].Store(true)
		}
		for i := range 100 {
			e.visitBroken()
			if !e.visit("shop.example", "/") && i >= 50 {
				t.Fatalf("%d proxies: request %d failed", n, i)
			}
		}
	}
}
