package verdictsim

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/dodona-project/dodona/internal/process/backoff"
)

// Users are numbered from 0. A client's number determines its address and its cookie jar.
const (
	firstTab     = 900
	firstCaller  = 1000
	firstBot     = 2000
	firstVisitor = 3000
	firstOfCrowd = 100_000
)

// A siteClient is one goroutine that sends requests to a generatedSite. Its methods do nothing
// once its context is done.
type siteClient struct {
	*generatedSite
	ctx    context.Context
	number int
	random *rand.Rand
}

// runClients sends the plan's traffic until ctx is done.
func (g *generatedSite) runClients(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	stream := uint64(100)
	start := func(number int, behave func(siteClient)) {
		stream++
		c := siteClient{g, ctx, number, rand.New(rand.NewPCG(g.plan.seed, stream))}
		running.Go(func() { behave(c) })
	}
	p := g.plan
	for user := range p.users {
		start(user, siteClient.work)
	}
	for caller := range p.callers {
		start(firstCaller+caller, siteClient.callAPI)
	}
	if p.visitors {
		start(firstVisitor, siteClient.visitOnce)
	}
	for _, incident := range []struct {
		mishap mishap
		client int
		behave func(siteClient)
	}{
		{wrongPasswords, 0, siteClient.mistypePassword},
		{wrongPasswords, p.users - 1, siteClient.mistypePassword},
		{deletedRecord, 1 % p.users, func(c siteClient) { c.repeat(3+c.random.IntN(5), 10*time.Second, saveNote.invalid(404)) }},
		{oldBug, 2 % p.users, func(c siteClient) { c.attempt(choose(c.random, viewNote, saveNote).invalid(500)) }},
		{shortOutage, 3 % p.users, func(c siteClient) { c.repeat(3, 2*time.Second, invite) }},
		{bots, firstBot + 2, siteClient.scan},
		{rateLimit, firstBot + 1, siteClient.crawl},
	} {
		if p.has(incident.mishap) {
			start(incident.client, func(c siteClient) {
				c.sleep(time.Until(g.timeOf(incident.mishap)))
				incident.behave(c)
			})
		}
	}
	if p.has(staleTab) {
		start(firstTab, siteClient.pollWithExpiredToken)
	}
	if p.fix != "" {
		start(firstBot, siteClient.meetFix)
	}
	if p.crowd.rate > 0 {
		start(firstOfCrowd, siteClient.sendCrowd)
	}
	if p.fault.symptom == crashes {
		start(0, siteClient.supervise)
	}
}

func (c siteClient) sleep(d time.Duration) bool { return backoff.Sleep(c.ctx, d) == nil }

// rest waits for the client's next action, which is never during the absence.
func (c siteClient) rest(mean time.Duration) bool {
	for c.sleep(time.Duration(c.random.ExpFloat64() * float64(mean))) {
		if since := time.Since(c.released); since < 0 || since >= c.plan.absence {
			return true
		}
	}
	return false
}

func (c siteClient) work() {
	c.rest(c.plan.pause)
	c.do(viewHome)
	c.attempt(logIn)
	for c.rest(c.plan.pause) {
		a := choose(c.random, viewHome, viewBoard, viewBoard, viewNote, viewNote, viewNote, listTags, listTags, saveNote, archiveNote, starNote, addTag)
		if c.random.IntN(20) == 0 {
			a = choose(c.random, invite, logIn)
		}
		if a.method != http.MethodGet { // the page with the form
			c.repeat(1, 3*time.Second, viewNote)
		}
		if a == saveNote && c.plan.has(invalidForms) && c.random.IntN(5) == 0 {
			c.repeat(1, 5*time.Second, a.invalid(c.invalidFormStatus))
		}
		c.attempt(a)
	}
}

func (c siteClient) callAPI() {
	interval := choose(c.random, 3*time.Second, 30*time.Second)
	for c.rest(interval) {
		c.do(choose(c.random, listItems, listItems, createItem))
	}
}

func (c siteClient) visitOnce() {
	for ; c.rest(20 * time.Second); c.number++ {
		c.do(viewHome)
		if c.random.IntN(3) == 0 {
			c.do(loadIcon)
		}
		c.repeat(c.random.IntN(3), 2*time.Second, viewArticle)
	}
}

// sendCrowd sends the requests of visitors who each return about every ten seconds.
func (c siteClient) sendCrowd() {
	const margin = 30 * time.Second // before the release, and after the promotion
	var inFlight sync.WaitGroup
	defer inFlight.Wait()
	rate := c.plan.crowd.rate
	c.sleep(time.Until(c.released) - margin)
	for c.sincePromotion() < margin && c.rest(time.Second/time.Duration(rate)) {
		visitor := siteClient{c.generatedSite, c.ctx, firstOfCrowd + c.random.IntN(10*rate), rand.New(rand.NewPCG(c.random.Uint64(), 0))}
		inFlight.Go(func() { visitor.do(viewNews) })
	}
}

// pathOf gives a request its ID, or its user's own path.
func (c siteClient) pathOf(a action) string {
	if c.plan.ownPaths && a.path == viewNote.path {
		return fmt.Sprintf("/%c%c%c/notes", 'a'+c.number%26, 'a'+c.number/26%26, 'm')
	}
	return strings.Replace(a.path, "ID", fmt.Sprint(c.random.IntN(5000)), 1)
}

// pollWithExpiredToken is a forgotten tab. Both versions refuse it, on a route that works for the others.
func (c siteClient) pollWithExpiredToken() {
	for c.rest(30 * time.Second) {
		c.do(viewBoard.invalid(http.StatusUnauthorized))
		if c.random.IntN(10) == 0 {
			c.do(viewHome)
		}
	}
}

func (c siteClient) mistypePassword() {
	c.repeat(2+c.random.IntN(4), 6*time.Second, logIn.invalid(http.StatusUnauthorized))
	if c.random.IntN(2) == 0 {
		c.do(logIn)
	}
}

// scan sends three bursts for a page that the site never had, each from five addresses.
func (c siteClient) scan() {
	probe := action{method: choose(c.random, "GET", "POST"), path: "/wp-login.php", status: http.StatusNotFound}
	for range 3 {
		for range 5 {
			c.number++
			c.repeat(2, 200*time.Millisecond, probe)
		}
		c.sleep(between(c.random, time.Minute, 4*time.Minute))
	}
}

// crawl sends about twice as many requests as its limit allows, for two minutes.
func (c siteClient) crawl() {
	page := viewArticle
	page.limited = true
	c.repeat(480, 200*time.Millisecond, page)
}

// meetFix repeats what the new version rejects. Half of these clients did so before the release too.
func (c siteClient) meetFix() {
	a := map[fix]action{
		captcha:         {method: "POST", path: "/comments", afterFix: 400},
		removedEndpoint: {method: "POST", path: "/xmlrpc", afterFix: 404},
		strictParameter: {method: "GET", path: "/?page=last", afterFix: 500},
		strictForm:      saveNote.fixed(400),
		ownerCheck:      viewNote.fixed(choose(c.random, 403, 404, 500)),
	}[c.plan.fix]
	if c.plan.fix == strictForm || c.plan.fix == ownerCheck {
		c.number = c.random.IntN(c.plan.users)
	}
	if c.random.IntN(2) == 0 {
		c.repeat(5, time.Minute, a)
	}
	c.sleep(time.Until(c.released) + c.plan.absence + between(c.random, 0, 8*time.Minute))
	c.repeat(5+c.random.IntN(15), between(c.random, 3*time.Second, 20*time.Second), a)
}

func (c siteClient) repeat(times int, pause time.Duration, a action) {
	for range times {
		c.do(a)
		c.sleep(pause)
	}
}

// attempt retries a failed action up to four times, unless the user gives up earlier.
func (c siteClient) attempt(a action) {
	message := c.random.Uint64()
	for retries := c.random.IntN(5); !c.send(a, message) && retries > 0; retries-- {
		c.sleep(between(c.random, 2*time.Second, 15*time.Second))
		if c.isLoggedOut(c.number) {
			c.do(logIn)
		}
	}
}

func (c siteClient) do(a action) { c.send(a, c.random.Uint64()) }

// send sends one request, counts its harm, and reports whether the client got what it wanted.
func (c siteClient) send(a action, message uint64) bool {
	if c.ctx.Err() != nil {
		return true
	}
	x := &exchange{action: a, message: message, dice: c.random.Float64(), editHeader: func(h http.Header) { c.identify(a, h) }}
	x.request = request{
		client: c.number, method: a.method, path: c.pathOf(a),
		status: cmp.Or(a.status, http.StatusOK), bytes: len(body),
		latency: time.Duration(float64(40*time.Millisecond) * math.Exp(0.5*c.random.NormFloat64())),
	}
	if a.graphQL != "" || strings.HasPrefix(a.path, "/api/") {
		x.json = untidyJSON(x)
	}
	afterPromotion := c.sincePromotion() >= 0
	response, variant := c.sim.send(choose(c.random, c.sim.proxies...), x)
	faulty := response.Header().Get(faultHeader) != ""

	c.mu.Lock()
	defer c.mu.Unlock()
	if faulty {
		c.result.failed++
	}
	// A form that is still open may go to the version that served it.
	if afterPromotion && variant == stable && a.method == http.MethodGet {
		c.result.oldPages++
	}
	succeeded := response.Code == http.StatusOK || response.Code == http.StatusSeeOther
	return succeeded && (!faulty || c.plan.fault.symptom == "slow")
}

// identify adapts the headers of an anonymous browser to the client.
func (c siteClient) identify(a action, h http.Header) {
	switch {
	case c.number < firstCaller:
		h.Set("Cookie", fmt.Sprintf("session=%d; %s", c.number, h.Get("Cookie")))
	case c.number < firstBot:
		clear(h)
		h.Set("Authorization", fmt.Sprint("Bearer ", c.number))
	case c.number < firstVisitor:
		clear(h)
	}
	if a.graphQL != "" {
		h.Set("Sec-Fetch-Mode", "cors")
		h.Set("Content-Type", "application/json")
	}
}
