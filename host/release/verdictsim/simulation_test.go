// Package verdictsim tests and benchmarks the verdicts of rollouts in virtual time. Requests
// pass through two real reverse proxies, which report to the real service plane, controller
// and plugins. Only the clients, the application and the network are simulated.
package verdictsim

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"math"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

// scenario is the input of one simulated rollout. The seed determines the traffic, the faults
// and the sticky cohorts. It does not determine the variant of a request without a cookie, or
// which calls a busy proxy samples.
type scenario struct {
	trace     *trace
	rate      float64 // requests per second
	clients   int     // the trace's clients are merged into this many; 0 = unchanged
	notSticky bool
	rehearse  bool
	release   release
	gate      string // empty = compare
	seed      uint64
	patience  time.Duration // after which a client gives up; 0 = never
	before    time.Duration // how long stable has traffic before the rollout

	// offset shifts the timers that start with the host and the proxies. Reports are aligned to the
	// clock, and timers that expire at the same instant run in a random order.
	offset time.Duration

	proxyCount int     // 0 = two
	layout     *layout // nil = one region, without a boundary

	// countsHarm also calls the release's respond for requests that were not sent, so it does not
	// suit a test that records requests there.
	countsHarm bool

	history  func(*simulation)                 // optional; spends the time before the rollout with other traffic
	begin    func(*simulation)                 // optional; starts the rollout in another way
	settings func(*donav1.StartRolloutRequest) // optional
	reports  func(*donav1.CallOutcome)         // optional
	ingress  func(*dona.IngressConfig)         // optional
	plugins  func(analyzer) rollout.Analyzer   // optional; replaces some of the built-in plugins
}

type simulation struct {
	scenario
	*host
	proxies  []*dona.Ingress
	random   *rand.Rand
	position int // in the trace
	started  time.Time
	incident time.Duration

	mu             sync.Mutex
	cookies, pages map[int]string // by client
	firstCanary    time.Time
	canaryRequests int // of visitors
	harmed         int // requests of visitors that got a worse response than stable would have given
	serverErrors   int // that visitors got
	rehearsed      []*http.Request
	copies         map[string]int // by URL: requests that reached a second variant
	ownRandom      *rand.Rand     // for requests that Dodona sends
}

// simulate starts the rollout and calls test in virtual time.
func (c scenario) simulate(t *testing.T, test func(*testing.T, *simulation)) {
	cryptotest.SetGlobalRandom(t, c.seed)
	rollout.NewID("r", time.Now()) // so that the next ID comes from the seed, not from the previous ID
	synctest.Test(t, func(t *testing.T) {
		s := &simulation{scenario: c, copies: map[string]int{}, ownRandom: rand.New(rand.NewPCG(c.seed, 2)), random: rand.New(rand.NewPCG(c.seed, 1)), cookies: map[int]string{}, pages: map[int]string{}}
		var plugins rollout.Analyzer = analyzer{s}
		if c.plugins != nil {
			plugins = c.plugins(analyzer{s})
		}
		time.Sleep(c.offset)
		s.host = newHost(t, c.reports, plugins)
		s.applyLayout()
		if c.rehearse {
			must(t, s.store.Update(t.Context(), store.Hard, func(tx store.Tx) error {
				return s.plane.PutRolloutTemplate(tx, web, c.spec())
			}))
		}
		s.position, s.incident = s.random.IntN(len(c.trace.requests)), time.Duration(s.random.IntN(200))*time.Second
		if c.before == 0 {
			s.start()
		} else {
			weights := &donav1.SetWeightsRequest{Service: web, Shares: []*donav1.VariantShare{{Variant: stable, BasisPoints: comparison.FullShare}}}
			must(t, s.rollouts.SetWeights(t.Context(), "test", weights, func(store.ReadTx) error { return nil }))
		}
		s.startProxies()
		if c.before > 0 {
			s.started = time.Now().Add(c.before)
			if c.history != nil {
				c.history(s)
			} else {
				s.sendTraffic(c.before, always)
			}
			s.start()
		}
		test(t, s)
	})
}

// startProxies sends the further requests through new proxies, which have learned nothing yet.
func (s *simulation) startProxies() {
	t := s.t
	s.proxies = nil
	for _, region := range s.proxyRegions() {
		client, err := dona.Dial(t.Context(), "host:1", dona.WithDialer(s.dial), dona.WithoutCache(), dona.WithCaller("proxy", region), dona.WithLogger(slog.New(slog.DiscardHandler)))
		must(t, err)
		t.Cleanup(func() { _ = client.Close() })
		config := dona.IngressConfig{Service: web, Sticky: !s.notSticky, Transport: s}
		if s.ingress != nil {
			s.ingress(&config)
		}
		proxy, err := client.Ingress(config)
		must(t, cmp.Or(err, client.Service(web).Ready(t.Context())))
		s.proxies = append(s.proxies, proxy)
	}
}

func (s *simulation) start() {
	if s.started = time.Now(); s.begin != nil {
		s.begin(s)
		return
	}
	spec := s.spec()
	if spec.Auto { // the host already knows this canary, so only later variants start by themselves
		spec.Auto = false
		withStandby(spec)
	}
	must(s.t, s.rollouts.Start(s.t.Context(), "test", spec))
}

func (c scenario) spec() *donav1.StartRolloutRequest {
	spec := defaultRollout(cmp.Or(c.gate, comparegate.Name))
	if c.rehearse {
		spec.Rehearse = new(true)
	}
	if c.settings != nil {
		c.settings(spec)
	}
	return spec
}

// replay sends traffic until the rollout ends or the time is up, and returns its status.
func (s *simulation) replay(limit time.Duration) *donav1.RolloutStatus {
	return s.replayWhile(limit, func() bool { return s.latest().Record.EndedMs == 0 })
}

func (s *simulation) replayWhile(limit time.Duration, condition func() bool) *donav1.RolloutStatus {
	s.sendTraffic(limit, condition)
	return s.detail().Status
}

func (s *simulation) sendTraffic(limit time.Duration, condition func() bool) {
	var inFlight sync.WaitGroup
	scanning, stopScanning := context.WithCancel(s.t.Context())
	if s.release.scan > 0 {
		inFlight.Go(func() { s.scan(scanning, &inFlight) })
	}
	var pause time.Duration // a burst saves up its gaps
	for end := time.Now().Add(limit); time.Now().Before(end) && condition(); s.position++ {
		r := s.trace.requests[s.position%len(s.trace.requests)]
		if pause += time.Duration(s.random.ExpFloat64() / s.rate * float64(time.Second)); !r.burst {
			time.Sleep(pause)
			pause = 0
		}
		x := s.prepare(r)
		proxy := s.proxies[s.random.IntN(len(s.proxies))]
		if s.layout != nil { // a client always uses the same region
			proxy, x.from = s.proxies[x.client%len(s.proxies)], s.layout.callers[x.client%len(s.proxies)]
		}
		inFlight.Go(func() { s.send(proxy, x) })
		synctest.Wait() // keeps the order of requests
	}
	stopScanning()
	inFlight.Wait()
}

// scan requests paths that do not exist, from the time of the incident. It adds half as much
// traffic again, and at least 2 requests/s.
func (s *simulation) scan(ctx context.Context, inFlight *sync.WaitGroup) {
	begin, interval := s.started.Add(s.incident), time.Duration(float64(time.Second)/max(2, s.rate/2))
	for n, wait := 0, time.Until(begin); backoff.Sleep(ctx, wait) == nil && time.Since(begin) < s.release.scan; n, wait = n+1, interval {
		r := request{client: scanner, method: http.MethodGet, path: fmt.Sprintf("/%c%c.php", 'a'+n%26, 'a'+n/26%26), status: http.StatusNotFound, bytes: 200, latency: 5 * time.Millisecond}
		inFlight.Go(func() { s.send(s.proxies[n%len(s.proxies)], &exchange{request: r}) })
	}
}

type exchangeKey struct{}

func (s *simulation) prepare(r request) *exchange {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.clients > 0 {
		r.client %= s.clients
	}
	if s.release.rewrite != nil {
		s.release.rewrite(&r, s.pages[r.client], s.random)
	}
	r.latency = time.Duration(float64(r.latency) * math.Exp(0.5*s.random.NormFloat64()))
	return &exchange{
		request: r, location: "/elsewhere", lastPage: s.pages[r.client], minor: r.path == s.trace.minorPath,
		dice: s.random.Float64(), elapsed: time.Since(s.started), incident: s.incident,
	}
}

func (r request) isPage() bool {
	return !slices.Contains([]string{".css", ".js", ".png", ".jpg", ".gif", ".ico", ".ttf", ".tgz"}, path.Ext(r.path))
}

// newRequest builds the request of a browser with a cookie jar, or of a program without one.
// Every client has its own address.
func (s *simulation) newRequest(x *exchange) *http.Request {
	address := netip.AddrFrom4([4]byte{127, byte(x.client >> 16), byte(x.client >> 8), byte(x.client)})
	req := &http.Request{
		Method: x.method, URL: &url.URL{Path: x.path}, Host: "example.org", ProtoMajor: 1, ProtoMinor: 1,
		RemoteAddr: netip.AddrPortFrom(address, 1).String(), Header: http.Header{}, Body: http.NoBody,
	}
	if x.client != scanner && !s.release.noCookies {
		mode := "no-cors"
		if x.isPage() {
			mode = "navigate"
		}
		s.mu.Lock()
		req.Header = http.Header{"Sec-Fetch-Mode": {mode}, "Cookie": {s.cookies[x.client]}}
		s.mu.Unlock()
	}
	if s.release.signIn != nil {
		s.release.signIn(req.Header)
	}
	if x.editHeader != nil {
		x.editHeader(req.Header)
	}
	if payload := x.action.graphQL; payload != "" {
		req.Body, req.ContentLength = io.NopCloser(strings.NewReader(payload)), int64(len(payload))
	}
	req.URL.Path, req.URL.RawQuery, _ = strings.Cut(x.path, "?")
	return req.WithContext(context.WithValue(context.Background(), exchangeKey{}, x))
}

// send returns the first response, and the variant that gave it.
func (s *simulation) send(proxy *dona.Ingress, x *exchange) (*httptest.ResponseRecorder, string) {
	req := s.newRequest(x)
	if s.patience > 0 {
		ctx, cancel := context.WithCancel(req.Context())
		defer cancel()
		defer time.AfterFunc(s.patience, cancel).Stop()
		req = req.WithContext(ctx)
	}
	var result dona.IngressResult
	response := &httptest.ResponseRecorder{}
	proxy.Forward(response, req, &result)
	s.mu.Lock()
	if s.countsHarm && result.Endpoint.Variant == canary && s.harms(*x) {
		s.harmed++
	}
	if response.Code >= http.StatusInternalServerError {
		s.serverErrors++
	}
	if cookie, _, set := strings.Cut(response.Header().Get("Set-Cookie"), ";"); set {
		s.cookies[x.client] = cookie
	}
	if x.isPage() {
		s.pages[x.client] = result.Endpoint.Variant
	}
	s.mu.Unlock()
	if location := response.Header().Get("Location"); s.release.follows && path.IsAbs(location) && x.hops < 5 {
		next := *x
		next.method, next.path, next.reached = http.MethodGet, location, ""
		next.hops++
		s.send(proxy, &next)
	}
	if link := s.release.links[result.Endpoint.Variant]; link != "" && x.isPage() && response.Code == http.StatusOK {
		linked := *x
		linked.reached = ""
		linked.method, linked.path, linked.bytes, linked.minor = http.MethodGet, link, len(body), false
		s.send(proxy, &linked)
	}
	return response, result.Endpoint.Variant
}
