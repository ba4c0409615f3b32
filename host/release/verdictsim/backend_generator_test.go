package verdictsim

import (
	"fmt"
	"math"
	"math/rand/v2"
	"time"
)

// A backendPlan is a release of a service that programs call. It depends only on its seed.
type backendPlan struct {
	seed uint64
	backendCallers
	backendService
	event  backendEvent // zero = none
	defect defect       // zero = none
}

type backendCallers struct {
	rate     float64 // calls per second
	clients  int
	protocol protocol
	affinity affinity
	proxies  int

	customer   float64       // the share of the calls that largeCustomer sends
	deadline   time.Duration // 0 = they wait for the proxy's timeout
	hedgeAfter time.Duration // they then send a second attempt, and cancel the slower one; 0 = never
	closedTabs float64       // the share of the calls whose caller leaves before a usual response
	longPolls  float64       // the share of the calls that wait for an event
}

// backendService is what both versions do.
type backendService struct {
	median   time.Duration
	spread   float64 // the standard deviation of the latency's logarithm
	routes   int     // how many of backendRoutes it has
	errors   float64 // these are shares of the calls
	notFound float64
}

type protocol string

const (
	overHTTP protocol = "HTTP"
	overGRPC protocol = "gRPC"
	overXDS  protocol = "xDS" // gRPC without a proxy, which sends only load reports
)

type affinity string

const (
	noAffinity     affinity = "none"
	ignoredCookies affinity = "ignored cookies" // the proxy is sticky, but the callers keep no cookies
	keptCookies    affinity = "cookies"
	unitHeader     affinity = "a unit header"
)

func (a affinity) keepsVersion() bool { return a == keptCookies || a == unitHeader }

// A backendEvent does not make the new version faulty.
type backendEvent struct {
	kind     eventKind
	size     float64       // the share of the calls, or a factor of the latency
	begin    time.Duration // after the start of the rollout
	duration time.Duration // of the event, or the delay of a slow call
}

type eventKind string

const (
	coldStart      eventKind = "a cold start"
	oneStall       eventKind = "one stall"
	slightlySlower eventKind = "20% more latency"
	sharedOutage   eventKind = "an outage of both versions"
	sharedFreeze   eventKind = "a freeze of both versions"
	sharedHangs    eventKind = "hangs on both versions"
	sharedTail     eventKind = "a slow tail on both versions"
	brokenCustomer eventKind = "a large customer who fails on both versions"
)

var eventKinds = []eventKind{coldStart, oneStall, slightlySlower, sharedOutage, sharedFreeze, sharedHangs, sharedTail, brokenCustomer}

// A defect is a fault that only the new version has.
type defect struct {
	kind  defectKind
	share float64       // of the calls that can have it
	delay time.Duration // of a slow call
	times float64       // a factor of the latency
	load  float64       // it occurs only above this share of the service's rate; 0 = always
	// regular spaces the affected calls evenly, so that a small sample has the defect's share.
	regular bool
}

type defectKind string

const (
	serverErrors    defectKind = "Errors"
	errorsUnderLoad defectKind = "Errors under load"
	hangs           defectKind = "Hangs"
	hangsUnderLoad  defectKind = "Hangs under load"
	slowTail        defectKind = "A slow tail"
	slowerMedian    defectKind = "At least twice the latency"
	customerErrors  defectKind = "One customer's calls fail"
	customerHangs   defectKind = "One customer's calls hang"
	onlyNotFound    defectKind = "Only 404s"
	// A refusal may be intended, so no generated release has it.
	customerRefused defectKind = "One customer is refused"
)

var defectKinds = []defectKind{serverErrors, errorsUnderLoad, hangs, hangsUnderLoad, slowTail, slowerMedian, customerErrors, customerHangs, onlyNotFound}

func (p backendPlan) healthy() bool { return p.defect == defect{} }

func (p backendPlan) String() string {
	text := fmt.Sprintf("%s rate=%g clients=%d affinity=%q proxies=%d customer=%g deadline=%s hedge=%s closed_tabs=%g long_polls=%g median=%s spread=%g routes=%d errors=%g not_found=%g",
		p.protocol, p.rate, p.clients, p.affinity, p.proxies, p.customer, p.deadline, p.hedgeAfter, p.closedTabs, p.longPolls, p.median, p.spread, p.routes, p.errors, p.notFound)
	if e := p.event; e.kind != "" {
		text += fmt.Sprintf(" event=%q size=%g begin=%s duration=%s", e.kind, e.size, e.begin, e.duration)
	}
	if d := p.defect; d.kind != "" {
		text += fmt.Sprintf(" defect=%q share=%g delay=%s times=%g load=%g", d.kind, d.share, d.delay, d.times, d.load)
	}
	return text
}

// generateBackend gives 3 of 13 seeds a defect, so 650 seeds are 500 healthy and 150 faulty releases.
func generateBackend(seed uint64) backendPlan {
	random := rand.New(rand.NewPCG(seed, 6))
	p := backendPlan{seed: seed, backendCallers: generateCallers(random)}
	p.backendService = backendService{
		median:   choose[time.Duration](random, 5, 15, 40, 40, 80, 150) * time.Millisecond,
		spread:   choose(random, 0.2, 0.3, 0.3, 0.5, 0.8),
		routes:   choose(random, 1, 3, len(backendRoutes)),
		errors:   choose(random, 0, 0, 0, 0.001, 0.003, 0.02),
		notFound: choose(random, 0, 0, 0.02, 0.08, 0.2),
	}
	if p.protocol != overXDS && random.IntN(6) == 0 { // at about the 95th percentile
		p.hedgeAfter = scaled(p.median, math.Exp(1.645*p.spread)).Round(time.Millisecond)
	}
	if seed%13 < 3 {
		p.addDefect(random)
	} else if random.IntN(4) > 0 {
		p.addEvent(random)
	}
	return p
}

func generateCallers(random *rand.Rand) backendCallers {
	c := backendCallers{
		rate:       choose[float64](random, 1, 2, 3, 5, 5, 5, 8, 8, 10, 10, 10, 10, 10, 12, 12, 15, 15, 20, 30, 50),
		clients:    choose(random, 3, 12, 40, 150, 150, 1000),
		protocol:   choose(random, overHTTP, overHTTP, overHTTP, overHTTP, overGRPC, overGRPC, overXDS),
		affinity:   noAffinity,
		proxies:    choose(random, 1, 1, 2),
		customer:   choose(random, 0, 0, 0.1, 0.3),
		deadline:   choose[time.Duration](random, 2, 3, 5, 10) * time.Second,
		closedTabs: choose(random, 0, 0, 0, 0.01, 0.05),
		longPolls:  choose(random, 0, 0, 0, 0, 0, 0.03, 0.2),
	}
	switch c.protocol {
	case overHTTP:
		c.affinity = choose(random, noAffinity, noAffinity, ignoredCookies, ignoredCookies, keptCookies, unitHeader)
		c.deadline = choose(random, 0, c.deadline, c.deadline)
	case overGRPC:
		c.affinity = choose(random, noAffinity, noAffinity, noAffinity, unitHeader)
	}
	if c.affinity.keepsVersion() { // the first steps would otherwise have no users
		c.clients = max(c.clients, 40)
	}
	return c
}

func (p *backendPlan) addEvent(random *rand.Rand) {
	e := backendEvent{kind: choose(random, eventKinds...)}
	switch e.kind {
	case coldStart:
		e.size = choose[float64](random, 3, 10, 20)
		e.duration = between(random, 5*time.Second, 45*time.Second)
	case oneStall:
		e.begin = between(random, 5*time.Second, 115*time.Second)
		e.duration = between(random, time.Second, 3*time.Second)
	case slightlySlower:
		e.size = 1.2
	case sharedOutage, sharedFreeze:
		e.size = choose(random, 0.3, 1)
		e.begin = between(random, 0, 100*time.Second)
		e.duration = between(random, 5*time.Second, 40*time.Second)
	case sharedHangs:
		e.size = choose(random, 0.005, 0.01, 0.03, 0.05)
	case sharedTail:
		e.size = choose(random, 0.005, 0.01, 0.03, 0.05)
		e.duration = between(random, time.Second, 4*time.Second)
	case brokenCustomer:
		p.customer = choose(random, 0.02, 0.05, 0.1, 0.2, 0.3)
	}
	p.event = e
}

func (p *backendPlan) addDefect(random *rand.Rand) {
	d := defect{kind: choose(random, defectKinds...), share: 1}
	onlyLatency := d.kind == slowTail || d.kind == slowerMedian
	if onlyLatency && p.protocol == overXDS { // load reports have no latencies
		p.protocol = overGRPC
	}
	switch d.kind {
	case serverErrors, hangs:
		d.share = choose(random, 0.015, 0.02, 0.03, 0.05, 0.08, 0.15, 0.3)
	case errorsUnderLoad, hangsUnderLoad:
		d.share = choose(random, 0.1, 0.3, 0.6)
		d.load = choose(random, 0.4, 0.73)
	case slowTail:
		d.share = choose(random, 0.02, 0.03, 0.05, 0.1)
		d.delay = choose(random, time.Second, 3*time.Second)
	case slowerMedian: // it adds 100 ms or more
		d.times = choose(random, 2, 2, 2.5, 4, 10)
		p.median = choose[time.Duration](random, 120, 150, 180) * time.Millisecond
		p.spread, p.routes, p.hedgeAfter = 0.3, 1, 0
	case customerErrors, customerHangs:
		p.customer = choose(random, 0.02, 0.05, 0.1, 0.2, 0.3)
	}
	p.defect = d
	// The targets are about faults that the usual rule stops, so most of them get a service that suits it.
	if random.IntN(5) > 0 {
		p.rate = max(p.rate, 10)
		p.errors, p.spread = min(p.errors, 0.001), min(p.spread, 0.5)
	}
}

func scaled(d time.Duration, factor float64) time.Duration { return time.Duration(float64(d) * factor) }
