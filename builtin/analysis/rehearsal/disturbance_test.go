package rehearsal

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// between reports whether the time since its first call is in a range of seconds.
func between(from, to int) func() bool {
	first := sync.OnceValue(time.Now)
	return func() bool {
		seconds := int(time.Since(first()).Seconds())
		return from <= seconds && seconds < to
	}
}

func outage(code int, active func() bool) middleware {
	return func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
		if active() {
			next = status(code)
		}
		next(w, r)
	}
}

// requestsBetween is like between, but counts calls.
func requestsBetween(from, to int64) func() bool {
	var calls atomic.Int64
	return func() bool {
		n := calls.Add(1) - 1
		return from <= n && n < to
	}
}

// catalog returns a shop with n more pages.
func catalog(n int) (s site, paths []string) {
	s = shop(nil)
	for i := range n {
		paths = append(paths, fmt.Sprintf("/page-%c%c", 'a'+i/26, 'a'+i%26))
		s[paths[i]] = s["/"]
	}
	return s, paths
}

func TestOneErrorOnStableClearsNothing(t *testing.T) {
	for at := range int64(7) {
		for _, code := range []int{503, 429, 404} {
			disturbed := func() site { return everywhere(outage(code, requestsBetween(at, at+1))) }
			expect(t, (&trial{stable: disturbed(), canary: shop(site{"/about": status(500)})}).run(t), breach, "returns 500", "failure:GET /about")
			expect(t, (&trial{stable: disturbed(), canary: shop(site{"/style.css": nil})}).run(t), breach, "style.css", "asset:GET /")
		}
	}
}

func TestLostEndpointClearsNothing(t *testing.T) {
	losing := func(address string, after int) *trial {
		late := between(after, 3600)
		return &trial{stable: shop(nil), canary: shop(site{"/about": status(500)}), isGone: func(a string) bool { return late() && a == address }}
	}
	expect(t, losing("v1:80", 10).run(t), missing, "v1 cannot be reached")

	withSpare := losing("v1:80", 10)
	withSpare.moreStable = []site{shop(nil)}
	expect(t, withSpare.run(t), breach, "returns 500", "failure:GET /about")

	// An unreachable stable neither clears a trend nor proves it.
	flaky := losing("v1:80", 30)
	flaky.canary = failing(0.2, 1)
	expect(t, flaky.run(t), missing, "prevented the confirmation")

	crashed := losing("v2:80", 10)
	crashed.moreCanary = []site{shop(nil)}
	expect(t, crashed.run(t), missing, "returns 500")

	// If the next run has the same addresses, stable is down, and must not block its fix.
	first, second := losing("v1:80", 0).run(t), losing("v1:80", 0)
	expect(t, first, missing, "v1 cannot be reached")
	second.state = first.State
	expect(t, second.run(t), pass, "^nothing was compared")
}

func TestRateLimitClearsNothing(t *testing.T) {
	limited := shop(site{"/about": status(500)}).with(outage(429, between(10, 3600)))
	expect(t, (&trial{stable: shop(nil), canary: limited}).run(t), missing, "GET /about on v2 returns 500")
}

// The canary gets more requests than stable, so it alone may exceed a quota that both have.
func TestQuotaIsNoDifference(t *testing.T) {
	for code, quotas := range map[int][]int64{403: {12, 60}, 429: {12, 60}, 503: {60}} {
		for _, quota := range quotas {
			s, paths := catalog(8)
			limited := func() site { return s.with(outage(code, requestsBetween(quota, 1e6))) }
			expect(t, (&trial{stable: limited(), canary: limited(), morePages: paths}).run(t), pass, "")
		}
	}
}

func TestEveryEndpoint(t *testing.T) {
	good, bad := shop(nil), shop(site{"/assets/app.js": nil})
	expect(t, (&trial{stable: good, canary: bad, moreCanary: []site{good}}).run(t), breach, "returns 404; it works on v1; the endpoint is v2:80", "asset:GET /")
	expect(t, (&trial{stable: good, canary: good, moreCanary: []site{good, bad}}).run(t), breach, "the endpoint is v2:82", "asset:GET /")
	expect(t, (&trial{stable: good, canary: good, moreCanary: []site{failing(0.5, 1)}}).run(t), breach, "the endpoint is v2:81", "failure")
	expect(t, (&trial{stable: good, moreStable: []site{bad}, canary: good, moreCanary: []site{bad}}).run(t), pass, "3 pages.*as does an endpoint of v1")
	expect(t, (&trial{stable: good, moreCanary: []site{good}}).run(t), pass, "3 pages.*v2:80 cannot be reached")
}

func TestSeriesCountsEverySymptom(t *testing.T) {
	for code, symptom := range map[int]string{404: "not-found", 403: "denied", 400: "client-error", 503: "failure"} {
		expect(t, (&trial{stable: shop(nil), canary: everywhere(sometimes(code, 0.3, 1))}).run(t), breach, fmt.Sprint("returns ", code), symptom)
	}
}

// randomTrial has identical versions. With shared, the canary is disturbed as stable is.
func randomTrial(random *rand.Rand, shared bool) *trial {
	s, paths := catalog(1 + random.IntN(12))
	code, start := []int{500, 502, 503, 429}[random.IntN(4)], random.IntN(2)*random.IntN(50)
	disturb := []middleware{
		sometimes(code, 0.3*random.Float64(), random.Uint64()),
		outage(code, between(start, start+random.IntN(40))),
		outage(code, requestsBetween(int64(start/4), int64(start/4+3))),
	}[random.IntN(3)]
	tr := &trial{stable: s.with(disturb), canary: s, morePages: paths}
	if shared {
		tr.canary = tr.stable
	}
	for range random.IntN(3) {
		tr.moreStable = append(tr.moreStable, tr.stable)
	}
	for range random.IntN(3) {
		tr.moreCanary = append(tr.moreCanary, tr.canary)
	}
	if random.IntN(4) == 0 {
		late := between(start, 3600)
		tr.isGone = func(address string) bool { return late() && address == "v1:80" }
	}
	return tr
}

const propertySeeds = 30

func TestBrokenPageNeverPasses(t *testing.T) {
	breaches := 0
	for seed := range uint64(propertySeeds) {
		random := rand.New(rand.NewPCG(seed, 1))
		tr := randomTrial(random, false)
		path := tr.morePages[random.IntN(len(tr.morePages))]
		faults := []http.HandlerFunc{status(500), status(503), status(404), status(403), hang, redirect("/login"), pageWith("<script src=/gone.js></script>")}
		tr.canary[path] = faults[random.IntN(len(faults))]
		reply := tr.run(t)
		if reply.Verdict == breach && strings.Contains(reply.Detail, path) {
			breaches++
		} else if reply.Verdict != missing {
			t.Errorf("seed %d: %s is broken, but got %s: %s", seed, path, reply.Verdict, reply.Detail)
		}
	}
	if breaches < propertySeeds*3/4 {
		t.Errorf("only %d of %d rehearsals were decided", breaches, propertySeeds)
	}
}

func TestIdenticalVersionsNeverBreach(t *testing.T) {
	for seed := range uint64(propertySeeds) {
		tr := randomTrial(rand.New(rand.NewPCG(seed, 2)), seed%2 == 0)
		reply := tr.run(t)
		lostStable := reply.Verdict == missing && tr.isGone != nil && len(tr.moreStable) == 0
		if reply.Verdict != pass && !lostStable {
			t.Errorf("seed %d: %s: %s", seed, reply.Verdict, reply.Detail)
		}
	}
}
