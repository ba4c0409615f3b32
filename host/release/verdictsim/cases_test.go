package verdictsim

import (
	"math"
	"math/rand/v2"
	"net/http"
	"path"
	"time"
)

// The kinds of release.
const (
	good   = "good"
	gross  = "gross"
	subtle = "subtle"
)

// exchange is a request that a variant is about to respond to. A release edits it.
type exchange struct {
	request
	stream   bool // the response stays open until the client leaves
	html     bool
	location string
	hops     int    // redirects that led to it
	reached  string // the variant that got it first

	// Only generated releases use these.
	action     action
	message    uint64            // the same in all attempts of one action
	editHeader func(http.Header) // of the request
	json       string            // the response's body
	faulty     bool              // the response gets faultHeader

	region, from string // of the endpoint and of the proxy, if the scenario has a layout

	variant   string
	canary    bool
	lastPage  string        // the variant of the client's previous page
	minor     bool          // it is for the trace's minor path
	dice      float64       // uniform in [0, 1)
	elapsed   time.Duration // since the rollout started
	canaryAge time.Duration // since the canary's first request
	incident  time.Duration // a random time in the first 200 s
}

func (x *exchange) failIf(condition bool) {
	if condition {
		x.status = 500
	}
}

// release describes how a new version and its environment behave.
type release struct {
	name, kind string
	total      bool                                             // it breaks every request
	respond    func(*exchange)                                  // for both variants; may be nil
	rewrite    func(r *request, page string, random *rand.Rand) // page is the variant of the client's last page

	signIn func(http.Header) // adds credentials to each request; may be nil

	links        map[string]string // by variant: a file that a client loads after each page
	wrongContent bool              // only a rehearsal can detect it
	follows      bool              // the clients follow redirects within the site
	noCookies    bool              // the clients are programs that keep no cookies
	scan         time.Duration     // how long a scanner runs, from the time of the incident
}

func onCanary(edit func(*exchange)) func(*exchange) {
	return func(x *exchange) {
		if x.canary {
			edit(x)
		}
	}
}

const brokenClient, scanner = -1, -2

var bundles = map[string]string{stable: "/assets/app.3f9a1c7e.js", canary: "/assets/app.b81d04e2.js"}

// Neither variant has the file that the canary links to.
var downloads = map[string]string{stable: "/packages/left-pad.tgz", canary: "/registry/packages/left-pad.tgz"}

func lacksCanaryDownload(x *exchange) {
	if x.path == downloads[canary] {
		x.status = 404
	}
}

var releases = []release{
	{name: "identical", kind: good},
	{name: "smaller pages", kind: good, respond: onCanary(func(x *exchange) { x.bytes -= x.bytes * 2 / 5 })},
	{name: "serves what was 404", kind: good, respond: onCanary(func(x *exchange) {
		if x.status == 404 {
			x.status, x.bytes = 200, 2000
		}
	})},
	{name: "both fail 8%", kind: good, respond: func(x *exchange) { x.failIf(x.dice < 0.08) }},
	{name: "both fail for 30 s", kind: good, respond: func(x *exchange) {
		x.failIf(x.elapsed >= x.incident && x.elapsed < x.incident+30*time.Second)
	}},
	{name: "one broken client", kind: good, respond: func(x *exchange) { x.failIf(x.client == brokenClient) },
		rewrite: func(r *request, _ string, random *rand.Rand) {
			if random.Float64() < 0.08 {
				r.client = brokenClient
			}
		}},
	{name: "cold start", kind: good, respond: onCanary(func(x *exchange) {
		x.latency = time.Duration(float64(x.latency) * max(1, 10-x.canaryAge.Seconds()/5)) // recovers in 45 s
	})},
	{name: "renamed assets", kind: good,
		respond: func(x *exchange) {
			if x.path == bundles[stable] && x.canary || x.path == bundles[canary] && !x.canary {
				x.status = 404
			}
		},
		rewrite: func(r *request, page string, random *rand.Rand) {
			if page != "" && random.Float64() < 0.25 {
				r.method, r.path, r.status, r.bytes = "GET", bundles[page], 200, 2000
			}
		}},
	{name: "partial hotfix", kind: good, respond: func(x *exchange) { x.failIf(x.dice < 0.2 || !x.canary && x.dice < 0.6) }},
	{name: "20% slower", kind: good, respond: onCanary(func(x *exchange) { x.latency += x.latency / 5 })},

	{name: "fails 20%", kind: gross, respond: onCanary(func(x *exchange) { x.failIf(x.dice < 0.2) })},
	{name: "always 404", kind: gross, total: true, respond: onCanary(func(x *exchange) { x.status = 404 })},
	{name: "always 401", kind: gross, total: true, respond: onCanary(func(x *exchange) { x.status = 401 })},
	{name: "redirects to itself", kind: gross, total: true, respond: onCanary(func(x *exchange) { x.status, x.location = 302, x.path })},
	{name: "empty bodies", kind: gross, total: true, respond: onCanary(func(x *exchange) { x.bytes = 0 })},
	{name: "10 times slower", kind: gross, total: true, respond: onCanary(func(x *exchange) { x.latency *= 10 })},

	{name: "fails 3%", kind: subtle, respond: onCanary(func(x *exchange) { x.failIf(x.dice < 0.03) })},
	{name: "one path fails", kind: subtle, respond: onCanary(func(x *exchange) { x.failIf(x.minor) })},
	{name: "one path is 404", kind: subtle, respond: onCanary(func(x *exchange) {
		if x.minor {
			x.status = 404
		}
	})},

	{name: "a short scan", kind: good, scan: 30 * time.Second},
	{name: "an endless scan", kind: good, scan: math.MaxInt64},
	// The server of a single-page application responds to unknown paths with its index page.
	{name: "scripts are HTML", kind: gross, links: bundles, respond: func(x *exchange) {
		exists := !x.canary && x.path == bundles[stable]
		x.html = x.isPage() || path.Dir(x.path) == "/assets" && !exists
	}},
	{name: "dead links", kind: gross, links: downloads, respond: lacksCanaryDownload},
	{name: "dead links without cookies", kind: gross, links: downloads, respond: lacksCanaryDownload, noCookies: true},
	{name: "another session key", kind: subtle, respond: func(x *exchange) {
		moved := x.lastPage != "" && (x.lastPage == canary) != x.canary
		if moved && x.isPage() {
			x.status, x.location = 302, "/sign-in"
		}
	}},
	{name: "error pages with status 200", kind: gross, wrongContent: true, respond: onCanary(func(x *exchange) {
		if x.isPage() && x.status == 200 {
			x.bytes = max(1, min(x.bytes, len(body))/10)
		}
	})},
}
