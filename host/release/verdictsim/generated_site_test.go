package verdictsim

import (
	"math/rand/v2"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"
)

// An action is a request to the generated site, and what a healthy version does with it.
type action struct {
	name         string // of a valid request that a fault can break; otherwise empty
	method, path string // the path's ID stands for a random number
	graphQL      string // the request's body
	status       int    // 0 = 200
	afterFix     int    // the status that the new version returns on purpose; 0 = the same
	sendsMail    bool
	limited      bool // its client has a rate limit
}

var (
	viewHome    = action{method: "GET", path: "/"}
	viewNews    = action{method: "GET", path: "/news/ID"}
	viewArticle = action{method: "GET", path: "/articles/ID"}
	loadIcon    = action{name: "icon", method: "GET", path: "/touch.ico"}
	logIn       = action{method: "POST", path: "/login"}
	viewBoard   = action{name: "board", method: "GET", path: "/board"}
	viewNote    = action{name: "note", method: "GET", path: "/notes/ID"}
	saveNote    = action{name: "save", method: "POST", path: "/notes/ID"}
	invite      = action{name: "invite", method: "POST", path: "/invite", sendsMail: true}
	archiveNote = action{name: "archive", method: "POST", path: "/index.php?_action=archive"}
	starNote    = action{name: "star", method: "POST", path: "/index.php?_action=star"}
	listTags    = action{name: "tags", method: "POST", path: "/graphql", graphQL: `{"operationName":"Tags","query":"query Tags { tags }"}`}
	addTag      = action{name: "add tag", method: "POST", path: "/graphql", graphQL: `{"operationName":"AddTag","query":"mutation AddTag { addTag }"}`}
	listItems   = action{name: "items", method: "GET", path: "/api/items"}
	createItem  = action{name: "create item", method: "POST", path: "/api/items"}
)

// invalid returns a request to the same route that gets a status from every version.
func (a action) invalid(status int) action {
	a.name, a.status = "", status
	return a
}

// fixed returns a request to the same route that only the new version rejects, on purpose.
func (a action) fixed(status int) action {
	a.name, a.afterFix = "", status
	return a
}

// publicPages are all that a rehearsal sees of the site.
var publicPages = newTrace("public", []request{{method: "GET", path: "/", status: 200, bytes: 2000, latency: 40 * time.Millisecond}})

// symptoms give a response each of the gate's symptoms.
var symptoms = map[string]func(*exchange){
	"failure":       func(x *exchange) { x.status = http.StatusInternalServerError },
	"not-found":     func(x *exchange) { x.status = http.StatusNotFound },
	"denied":        func(x *exchange) { x.status = http.StatusForbidden },
	"client-error":  func(x *exchange) { x.status = http.StatusBadRequest },
	"redirect-loop": func(x *exchange) { x.status, x.location = http.StatusFound, x.path },
	"redirect":      func(x *exchange) { x.status, x.location = http.StatusFound, "/login" },
	"empty":         func(x *exchange) { x.bytes, x.json = 0, "" },
	"graphql-error": func(x *exchange) { x.json = `{"data":null,"errors":[{"message":"failed"}]}` },
	"slow":          func(x *exchange) { x.latency += 800 * time.Millisecond },
}

type outage struct {
	begin, end time.Time
	onlyMail   bool // otherwise the database is down
}

// generatedSite is the application of a releasePlan, in both versions.
type generatedSite struct {
	plan     releasePlan
	sim      *simulation
	released time.Time
	outages  []outage

	invalidFormStatus int
	limitStatus       int
	limits            map[bool]*rate.Limiter // each version counts for itself

	rejections int // how often a provider that rejects first attempts does so

	faultOccurred atomic.Bool
	restarting    atomic.Bool   // the new version's process
	crashed       chan struct{} // see supervise

	mu        sync.Mutex
	attempts  map[uint64]int // by exchange.message
	loggedOut map[int]bool   // by client
	promoted  time.Time
	served    []servedRequest // by the new version, in the last minute
	result    releaseResult
	final     releaseResult // a copy of result from the end of the observation
}

func newGeneratedSite(p releasePlan, s *simulation, released time.Time) *generatedSite {
	random := rand.New(rand.NewPCG(p.seed, 4))
	g := &generatedSite{
		plan: p, sim: s, released: released,
		invalidFormStatus: choose(random, 200, 400, 422),
		limitStatus:       choose(random, 429, 503),
		rejections:        choose(random, 1, 1, 2),
		crashed:           make(chan struct{}, 1),
		attempts:          map[uint64]int{},
		loggedOut:         map[int]bool{},
		limits:            map[bool]*rate.Limiter{false: rate.NewLimiter(2, 1), true: rate.NewLimiter(2, 1)},
	}
	addOutage := func(m mishap, duration time.Duration) {
		if p.has(m) {
			g.outages = append(g.outages, outage{g.timeOf(m), g.timeOf(m).Add(duration), random.IntN(2) == 0})
		}
	}
	addOutage(shortOutage, between(random, 6*time.Second, 40*time.Second))
	addOutage(longOutage, between(random, 3*time.Minute, 20*time.Minute))
	return g
}

func (g *generatedSite) timeOf(m mishap) time.Time {
	return g.released.Add(g.plan.absence + g.plan.mishaps[m])
}

// sincePromotion is negative until the promotion.
func (g *generatedSite) sincePromotion() time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.promoted.IsZero() {
		return -1
	}
	return time.Since(g.promoted)
}

func (g *generatedSite) respond(x *exchange) {
	g.respondUnstalled(x)
	if x.canary {
		g.stall(x)
		g.noteServed(x)
	}
}

func (g *generatedSite) stall(x *exchange) {
	c := g.plan.crowd
	left := time.Until(g.released.Add(c.begin + c.duration))
	if left <= 0 || left > c.duration {
		return
	}
	if c.holds {
		x.latency += left
	}
	x.failIf(1-x.dice < c.fails)
}

// restartTime is how long the new version is down after a crash.
const restartTime = 3 * time.Second

// supervise reports each crash of the new version, and restarts it.
func (c siteClient) supervise() {
	for {
		select {
		case <-c.ctx.Done():
			return
		case <-c.crashed:
		}
		c.sim.setHealthy(canary, false)
		c.sleep(restartTime)
		c.restarting.Store(false)
		c.sim.setHealthy(canary, true)
	}
}

func (g *generatedSite) crash(x *exchange) {
	x.status, x.faulty = http.StatusBadGateway, true
	g.faultOccurred.Store(true)
	if !g.restarting.Swap(true) {
		g.crashed <- struct{}{}
	}
}

func (g *generatedSite) respondUnstalled(x *exchange) {
	crashing := x.canary && g.plan.fault.symptom == crashes
	switch a := x.action; {
	case crashing && (g.restarting.Load() || g.isBroken(x)):
		g.crash(x)
	case a == viewNews && x.dice < g.plan.crowd.background:
		x.status = http.StatusInternalServerError
	case a.limited && !g.limits[x.canary].Allow():
		x.status = g.limitStatus
	case g.isDown(a), g.providerRejects(x):
		x.status = http.StatusInternalServerError
	case g.plan.fault.symptom == lostSessions:
		g.checkSession(x)
	case !x.canary && a == saveNote && g.isMigrated():
		x.status, x.faulty = http.StatusConflict, true
	case x.canary && a.afterFix != 0:
		x.status = a.afterFix
	case x.canary && g.isBroken(x) && x.dice < g.plan.fault.share:
		symptoms[g.plan.fault.symptom](x)
		x.faulty = true
		g.faultOccurred.Store(true)
	case a == saveNote && g.plan.healthy(): // so that an invalid form with status 200 has another shape
		x.status, x.location = http.StatusSeeOther, viewBoard.path
	}
}

func (g *generatedSite) isDown(a action) bool {
	for _, o := range g.outages {
		running := time.Since(o.begin) >= 0 && time.Until(o.end) > 0
		if running && (a.sendsMail || !o.onlyMail) {
			return true
		}
	}
	return false
}

// providerRejects counts an attempt, whichever version makes it.
func (g *generatedSite) providerRejects(x *exchange) bool {
	m, usesProvider := map[action]mishap{saveNote: rejectedWrites, viewNote: rejectedReads}[x.action]
	if !usesProvider || !g.plan.has(m) || time.Until(g.timeOf(m)) > 0 {
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.attempts[x.message]++
	return g.attempts[x.message] <= g.rejections
}

// checkSession gives the versions shared sessions, of which the new one ends each that it gets.
func (g *generatedSite) checkSession(x *exchange) {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case x.action == logIn:
		delete(g.loggedOut, x.client)
		x.status, x.location = http.StatusSeeOther, viewBoard.path
	case x.action.name == "", x.client >= firstCaller:
	case g.loggedOut[x.client], x.canary:
		x.status, x.faulty = http.StatusForbidden, true
		g.loggedOut[x.client] = true
		g.faultOccurred.Store(true)
	}
}

func (g *generatedSite) isLoggedOut(client int) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.loggedOut[client]
}

func (g *generatedSite) isMigrated() bool {
	return g.plan.fault.migrates && g.sincePromotion() >= g.plan.fault.delay
}

func (g *generatedSite) isBroken(x *exchange) bool {
	f, a := g.plan.fault, x.action
	onRoute := a.name != "" && (f.action == a || f.action == everyAction)
	forClient := f.users == 0 || x.client < f.users
	begun := f.delay == 0 || g.sincePromotion() >= f.delay
	return onRoute && forClient && begun
}
