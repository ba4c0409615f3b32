package verdictsim

import (
	"cmp"
	"iter"
	"math"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"
)

const (
	// backendHistory is how long stable has traffic before the rollout, which starts between two ticks.
	backendHistory = 30*time.Second + time.Second/4
	// proxyTimeout is the --upstream-timeout of dona proxy. It is the same for every build.
	proxyTimeout  = 15 * time.Second
	hangTime      = time.Hour
	largeCustomer = 0
	// callerLeft is the status of a call that its caller no longer needs, as in nginx's log.
	callerLeft = 499
)

type backendRoute struct {
	method, path, grpcMethod string
	cost                     float64 // a factor of the latency
}

// The first routes get the most calls.
var backendRoutes = []backendRoute{
	{http.MethodGet, "/api/orders/ID", "GetOrder", 1},
	{http.MethodPost, "/api/orders", "CreateOrder", 1.5},
	{http.MethodGet, "/api/prices", "ListPrices", 0.3},
	{http.MethodGet, "/api/customers/ID", "GetCustomer", 0.7},
	{http.MethodPut, "/api/carts/ID", "UpdateCart", 1.2},
	{http.MethodGet, "/api/search", "Search", 3},
}

var pollRoute = backendRoute{method: http.MethodGet, path: "/api/events", grpcMethod: "NextEvent"}

// A backendCall has all the random values that decide its result on either version.
type backendCall struct {
	client, record int
	route          backendRoute
	patience       time.Duration // 0 = it waits
	leaves         bool          // giving up is then no failure
	notFound       bool
	attempts       []backendAttempt // the second one is a hedge
}

type backendAttempt struct {
	at      time.Duration // after the start of the rollout
	latency time.Duration
	// These are uniform in [0, 1).
	errorDice, eventDice, defectDice float64
}

// calls returns the endless traffic, which is the same whatever evaluates the release.
func (p backendPlan) calls() iter.Seq[*backendCall] {
	return func(yield func(*backendCall) bool) {
		random := rand.New(rand.NewPCG(p.seed, 7))
		for at := -backendHistory; p.rate > 0; {
			at += scaled(time.Second, random.ExpFloat64()/p.rate)
			if !yield(p.newCall(random, at)) {
				return
			}
		}
	}
}

func (p backendPlan) newCall(random *rand.Rand, at time.Duration) *backendCall {
	attempt := func(at time.Duration, cost float64) backendAttempt {
		latency := scaled(p.median, cost*math.Exp(p.spread*random.NormFloat64()))
		return backendAttempt{at, latency, random.Float64(), random.Float64(), random.Float64()}
	}
	c := &backendCall{
		client: 1 + random.IntN(p.clients), record: random.IntN(100_000), patience: p.deadline, notFound: random.Float64() < p.notFound,
		route: backendRoutes[int(float64(p.routes)*math.Pow(random.Float64(), 2))],
	}
	if random.Float64() < p.customer {
		c.client = largeCustomer
	}
	c.attempts = append(c.attempts, attempt(at, c.route.cost))
	switch kind := random.Float64(); {
	case kind < p.longPolls:
		c.route, c.leaves, c.notFound = pollRoute, true, false
		c.attempts[0].latency = min(scaled(8*time.Second, random.ExpFloat64()), 12*time.Second)
	case kind < p.longPolls+p.closedTabs:
		c.patience, c.leaves = 1+scaled(c.attempts[0].latency, random.Float64()), true
	case p.hedgeAfter > 0 && c.route.method == http.MethodGet:
		c.attempts = append(c.attempts, attempt(at+p.hedgeAfter, c.route.cost))
	}
	return c
}

// A backendReply is a version's response to an attempt, or what the caller got in the end.
type backendReply struct {
	status  int // gRPC codes are translated
	latency time.Duration
	canary  bool
}

func (r backendReply) failed() bool { return r.status >= http.StatusInternalServerError }

// worseThan reports whether a caller was harmed: stable would have responded properly, and it got
// another status, or waited half as long again and at least 100 ms more.
func (r backendReply) worseThan(old backendReply) bool {
	if old.status != http.StatusOK || r.status == callerLeft {
		return false
	}
	return r.status != old.status || r.latency > old.latency+max(old.latency/2, 100*time.Millisecond)
}

// backend is both versions of the application.
type backend struct {
	backendPlan

	mu          sync.Mutex
	canaryCalls int
	firstCall   time.Duration         // of the canary
	perSecond   map[time.Duration]int // the canary's calls
}

func newBackend(p backendPlan) *backend {
	return &backend{backendPlan: p, perSecond: map[time.Duration]int{}}
}

// respond has no side effect for stable.
func (b *backend) respond(c *backendCall, a backendAttempt, onCanary bool) backendReply {
	r := backendReply{status: http.StatusOK, latency: a.latency, canary: onCanary}
	if c.notFound {
		r.status = http.StatusNotFound
	}
	if a.errorDice < b.errors {
		r.status = http.StatusInternalServerError
	}
	b.event.applyToBoth(&r, c, a)
	if !onCanary {
		return r
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.firstCall = cmp.Or(b.firstCall, a.at)
	b.canaryCalls++
	b.perSecond[a.at/time.Second]++
	b.event.applyToCanary(&r, a.at, a.at-b.firstCall)
	if b.meetsDefect(a) {
		b.defect.apply(&r, c)
	}
	return r
}

func (b *backend) meetsDefect(a backendAttempt) bool {
	second := a.at / time.Second
	load := float64(b.perSecond[second-1]+b.perSecond[second-2]+b.perSecond[second-3]) / 3
	if b.defect.regular {
		_, a.defectDice = math.Modf(float64(b.canaryCalls) * b.defect.share)
	}
	return a.defectDice < b.defect.share && load >= b.defect.load*b.rate
}

func (e backendEvent) lasts(at time.Duration) bool { return at >= e.begin && at < e.begin+e.duration }

func (e backendEvent) applyToBoth(r *backendReply, c *backendCall, a backendAttempt) {
	switch meets := a.eventDice < e.size; {
	case e.kind == brokenCustomer && c.client == largeCustomer:
		r.status = http.StatusInternalServerError
	case !meets:
	case e.kind == sharedOutage && e.lasts(a.at):
		r.status = http.StatusInternalServerError
	case e.kind == sharedFreeze && e.lasts(a.at):
		r.latency += e.begin + e.duration - a.at
	case e.kind == sharedHangs:
		r.latency = hangTime
	case e.kind == sharedTail:
		r.latency += e.duration
	}
}

func (e backendEvent) applyToCanary(r *backendReply, at, age time.Duration) {
	switch {
	case e.kind == coldStart && age < e.duration:
		r.latency = scaled(r.latency, e.size-(e.size-1)*age.Seconds()/e.duration.Seconds())
	case e.kind == oneStall && e.lasts(at):
		r.latency += e.begin + e.duration - at
	case e.kind == slightlySlower:
		r.latency = scaled(r.latency, e.size)
	}
}

func (d defect) apply(r *backendReply, c *backendCall) {
	switch d.kind {
	case serverErrors, errorsUnderLoad:
		r.status = http.StatusInternalServerError
	case hangs, hangsUnderLoad:
		r.latency = hangTime
	case slowTail:
		r.latency += d.delay
	case slowerMedian:
		r.latency = scaled(r.latency, d.times)
	case onlyNotFound:
		r.status = http.StatusNotFound
	}
	if c.client != largeCustomer {
		return
	}
	switch d.kind {
	case customerErrors:
		r.status = http.StatusInternalServerError
	case customerHangs:
		r.latency = hangTime
	case customerRefused:
		r.status = http.StatusForbidden
	}
}

// direct returns what a caller gets without Dodona's proxy. toCanary routes each attempt.
func (b *backend) direct(c *backendCall, toCanary func() bool) backendReply {
	r := b.respond(c, c.attempts[0], toCanary())
	if len(c.attempts) > 1 && r.latency > b.hedgeAfter {
		hedge := b.respond(c, c.attempts[1], toCanary())
		hedge.latency += b.hedgeAfter
		if hedge.latency < r.latency {
			r = hedge
		}
	}
	if limit := cmp.Or(c.patience, proxyTimeout); r.latency > limit {
		r.status, r.latency = c.statusWithoutResponse(), limit
	}
	return r
}

func (c *backendCall) statusWithoutResponse() int {
	if c.leaves {
		return callerLeft
	}
	return http.StatusGatewayTimeout
}

func (b *backend) harms(c *backendCall, got backendReply) bool {
	return got.worseThan(b.direct(c, func() bool { return false }))
}
