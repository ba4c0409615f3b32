package rehearsal

import (
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/test/bufconn"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/report"
	"github.com/dodona-project/dodona/internal/spec/rehearse"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

const (
	pass    = donav1.Verdict_VERDICT_PASS
	breach  = donav1.Verdict_VERDICT_BREACH
	missing = donav1.Verdict_VERDICT_MISSING
)

// A site has a handler for each path, and may have one for "*".
type site map[string]http.HandlerFunc

func respond(mediaType, body string, headers ...string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", mediaType)
		for pair := range slices.Chunk(headers, 2) {
			w.Header().Set(pair[0], pair[1])
		}
		_, _ = io.WriteString(w, body)
	}
}

func status(code int) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(code) }
}

func redirect(to string) http.HandlerFunc {
	return http.RedirectHandler(to, http.StatusFound).ServeHTTP
}

var filler = strings.Repeat("text ", 200)

func pageWith(head string) http.HandlerFunc { return respond("text/html; charset=utf-8", head+filler) }

func moduleWith(source string) http.HandlerFunc { return respond("text/javascript", source) }

const jsonType = "application/json"

// shop returns a working site with some changes. A nil handler removes a path.
func shop(changes site) site {
	s := site{
		"/":               pageWith(`<script type=module src="/assets/app.js"></script><link rel=stylesheet href="style.css">`),
		"/assets/app.js":  respond("text/javascript", "1"),
		"/style.css":      respond("text/css", "a{}"),
		"/about":          pageWith(""),
		"/api/items":      respond(jsonType, `{"count":2,"results":[1,2],"errors":[]}`, "Access-Control-Allow-Origin", "*"),
		"/login":          pageWith(""),
		"/install/":       pageWith(""),
		"/company/about/": pageWith(""),
	}
	for path, handler := range changes {
		s[path] = handler
	}
	return s
}

// A trial is one rehearsal against real HTTP servers, in virtual time. A nil site is unreachable.
type trial struct {
	stable, canary site
	input          *pluginv1.Rehearsal
	options        Options

	moreStable, moreCanary []site // further endpoints, from port 81
	morePages              []string
	origin                 string // that visitors of the API have sent
	unnamed                bool   // the site's name is unknown
	state                  []byte
	isGone                 func(address string) bool
	visit                  func(context.Context) // runs during the rehearsal

	mu       sync.Mutex
	requests []*http.Request
	took     time.Duration
	result   *report.Result
}

func (tr *trial) run(t *testing.T) (reply *pluginv1.EvaluateReply) {
	if tr.input == nil {
		tr.input = &pluginv1.Rehearsal{}
	}
	name := "https://example.com"
	if tr.unnamed {
		name = ""
	}
	for _, path := range append([]string{"/", "/about", "/api/items"}, tr.morePages...) {
		tr.input.Pages = append(tr.input.Pages, &donav1.Page{Url: name + path, Listed: path == "/", CorsOrigin: tr.origin})
	}
	synctest.Test(t, func(t *testing.T) {
		listeners := map[string]*bufconn.Listener{}
		start := func(name string, first site, more []site) (addresses []string) {
			for i, s := range append([]site{first}, more...) {
				addresses = append(addresses, fmt.Sprint(name, ":", 80+i))
				listeners[addresses[i]] = tr.serve(t, s)
			}
			return addresses
		}
		transport := fetch.NewTransport(func(ctx context.Context, _, address string) (net.Conn, error) {
			listener, known := listeners[address]
			if !known {
				t.Errorf("connected to %s", address)
			}
			if listener == nil || tr.isGone != nil && tr.isGone(address) {
				return nil, errors.New("no route to host")
			}
			return listener.DialContext(ctx)
		})
		ctx, stop := context.WithCancel(t.Context())
		if tr.visit != nil {
			go tr.visit(ctx)
		}
		began := time.Now()
		tr.options.Transport, tr.options.Secret = transport, testPassword
		tr.result = Run(t.Context(), tr.options, &pluginv1.EvaluateRequest{
			StableVariant: "v1", CanaryVariant: "v2", Rehearsal: tr.input, State: tr.state,
			StableAddresses: start("v1", tr.stable, tr.moreStable), CanaryAddresses: start("v2", tr.canary, tr.moreCanary),
		})
		reply = tr.result.Reply
		stop()
		tr.took = time.Since(began)
		time.Sleep(time.Minute) // for the handlers
	})
	return reply
}

func (tr *trial) serve(t *testing.T, s site) *bufconn.Listener {
	if s == nil {
		return nil
	}
	listener := bufconn.Listen(1 << 16)
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		tr.mu.Lock()
		tr.requests = append(tr.requests, r)
		tr.mu.Unlock()
		if handler := s[r.URL.Path]; handler != nil {
			handler(w, r)
		} else if catchAll := s["*"]; catchAll != nil {
			catchAll(w, r)
		} else {
			http.NotFound(w, r)
		}
	})}
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.Close() })
	return listener
}

func expect(t *testing.T, reply *pluginv1.EvaluateReply, verdict donav1.Verdict, detail string, differences ...string) {
	t.Helper()
	matches := regexp.MustCompile(detail).MatchString(reply.Detail)
	if reply.Verdict != verdict || !matches || !slices.Equal(reply.Differences, differences) {
		t.Errorf("got %s: %s %q\nwant %s: %s %q", reply.Verdict, reply.Detail, reply.Differences, verdict, detail, differences)
	}
}

// everywhere wraps each handler of a working site.
func everywhere(wrap middleware) site {
	return shop(nil).with(wrap)
}

type middleware = func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc)

func (s site) with(wrap middleware) site {
	s = maps.Clone(s)
	for path, next := range s {
		s[path] = func(w http.ResponseWriter, r *http.Request) { wrap(w, r, next) }
	}
	return s
}

func failing(rate float64, seed uint64) site { return everywhere(sometimes(500, rate, seed)) }

func sometimes(code int, rate float64, seed uint64) middleware {
	var mu sync.Mutex
	random := rand.New(rand.NewPCG(seed, 0))
	return func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
		mu.Lock()
		defer mu.Unlock()
		if random.Float64() < rate {
			next = status(code)
		}
		next(w, r)
	}
}

// startingFor uses another handler for some time after the first request.
func startingFor(d time.Duration, during http.HandlerFunc) site {
	first := sync.OnceValue(time.Now)
	return everywhere(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
		if time.Since(first()) < d {
			during(w, r)
		}
		if time.Since(first()) >= d || w.Header().Get("X-Continue") != "" {
			next(w, r)
		}
	})
}

func delay(w http.ResponseWriter, _ *http.Request) {
	time.Sleep(500 * time.Millisecond)
	w.Header().Set("X-Continue", "yes")
}

func hang(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }

func TestDifferences(t *testing.T) {
	index := shop(nil)["/"]
	for name, c := range map[string]struct {
		changes            site
		detail, difference string
	}{
		"missing route":  {site{"/about": nil}, `^GET /about on v2 returns 404; it works on v1$`, "not-found:GET /about"},
		"failure":        {site{"/about": status(500)}, `returns 500`, "failure:GET /about"},
		"hang":           {site{"/about": hang}, `does not finish within 10s`, "failure:GET /about"},
		"loop":           {site{"/about": redirect("https://example.com/about")}, `redirects in a loop`, "redirect-loop:GET /about"},
		"other host":     {site{"/about": redirect("http://localhost:3000/about")}, `redirects to http://localhost:3000;`, "redirect:GET /about"},
		"installer":      {site{"/about": redirect("/install/")}, `redirects to /install/`, "redirect:GET /about"},
		"login":          {site{"/about": redirect("/login?next=/about")}, `redirects to /login;`, "redirect:GET /about"},
		"error page":     {site{"/about": respond("text/html", "Oops")}, `returns only 4 bytes; it returns 1000 on v1`, "empty:GET /about"},
		"blank site":     {site{"/assets/app.js": index}, `^GET / on v2 loads /assets/app.js, which returns HTML; it works on v1$`, "asset:GET /"},
		"missing style":  {site{"/style.css": nil}, `loads /style.css, which returns 404`, "asset:GET /"},
		"module as text": {site{"/assets/app.js": respond("text/plain", "1")}, `has the media type "text/plain"`, "asset:GET /"},
		"source files":   {site{"/assets/app.js": moduleWith("// Entry.\nimport '../style.css';")}, `loads /style.css, which has the media type "text/css"`, "asset:GET /"},
		"missing chunk":  {site{"/assets/app.js": moduleWith(`import{a as b}from"./app.js";import*as c from"./c.js";`)}, `loads /assets/c.js, which returns 404`, "asset:GET /"},
		"not bundled":    {site{"/assets/app.js": moduleWith("/** App. */ import React, {\n useState } from 'react'")}, `imports "react"`, "asset:GET /"},
		"wrong base":     {site{"/": pageWith(`<base href="/app/"><script src="main.js"></script>`)}, `loads /app/main.js`, "asset:GET /"},
		"absolute URL":   {site{"/": pageWith(`<script src="https://example.com/gone.js"></script>`)}, `loads /gone.js`, "asset:GET /"},
		"mixed content":  {site{"/": pageWith(`<script src="http://example.com/assets/app.js"></script>`)}, `browsers block`, "asset:GET /"},
		"listing":        {site{"/": pageWith("Index of /")}, `loads no script or style sheet; it loads 2 on v1`, "asset:GET /"},
		"dev server":     {site{"/": pageWith(`<script src="http://localhost:5173/main.js"></script>`)}, `loads http://localhost:5173/main.js`, "asset:GET /"},
		"HTML from API":  {site{"/api/items": index}, `returns text/html; it returns application/json on v1`, "media-type:GET /api/items"},
		"no CORS":        {site{"/api/items": respond(jsonType, `{"results":[1]}`)}, `lacks the header`, "cors:GET /api/items"},
		"list":           {site{"/api/items": respond(jsonType, `[1]`, "Access-Control-Allow-Origin", "*")}, `returns a JSON list`, "media-type:GET /api/items"},
		"empty database": {site{"/api/items": respond(jsonType, `{"results":[]}`, "Access-Control-Allow-Origin", "*")}, `empty JSON list`, "empty:GET /api/items"},
	} {
		t.Run(name, func(t *testing.T) {
			tr := &trial{stable: shop(nil), canary: shop(c.changes)}
			expect(t, tr.run(t), breach, c.detail, c.difference)
			if tr.took > time.Minute {
				t.Errorf("took %s of virtual time", tr.took)
			}
			accepted := &trial{stable: shop(nil), canary: shop(c.changes), input: &pluginv1.Rehearsal{Accepted: []string{c.difference}}}
			expect(t, accepted.run(t), pass, "no difference")
		})
	}
}

func TestEvidenceSeparatesLostContentFromABrokenAsset(t *testing.T) {
	for want, changes := range map[bool]site{true: {"/": pageWith("Index of /")}, false: {"/style.css": nil}} {
		reply := (&trial{stable: shop(nil), canary: shop(changes)}).run(t)
		if !slices.Equal(reply.Differences, []string{"asset:GET /"}) || rehearse.HasLostContent(reply.Evidence) != want {
			t.Errorf("got %q with %s, want lost content: %t", reply.Differences, reply.Evidence, want)
		}
	}
}

func TestHealthyChanges(t *testing.T) {
	cookieCheck := func(w http.ResponseWriter, r *http.Request) {
		if len(r.Cookies()) == 0 {
			http.SetCookie(w, &http.Cookie{Name: "seen", Value: "1"})
			redirect("/about")(w, r)
			return
		}
		pageWith("")(w, r)
	}
	viaFrontServer := site{"/": pageWith(`<script src="/assets/app.js"></script><script src="/static/a.js"></script>`)}
	for name, c := range map[string]struct {
		stable, canary site
		detail         string
	}{
		"identical":      {shop(nil), shop(nil), `^no difference on 3 pages in \d+ requests$`},
		"renamed script": {shop(nil), shop(site{"/": pageWith(`<script src=/b.js></script>`), "/b.js": respond("text/plain", "1"), "/assets/app.js": nil}), "3 pages"},
		"inlined":        {shop(nil), shop(site{"/": pageWith("<script>" + strings.Repeat("f();", 5000) + "</script>")}), "3 pages"},
		"CDN":            {shop(nil), shop(site{"/": pageWith(`<script src="https://cdn.example.net/a.js"></script>`)}), "3 pages"},
		"inert scripts":  {shop(nil), shop(site{"/": pageWith(`<!-- <script src=/a.js></script> --><template><script src=/a.js></script></template><script nomodule src=/a.js></script><link rel=stylesheet href=/style.css>`)}), "3 pages"},
		"import map":     {shop(nil), shop(site{"/": pageWith(`<script type=importmap>{}</script><script type=module src=/b.js></script>`), "/b.js": moduleWith(`import "react"`)}), "3 pages"},
		"imported CSS":   {shop(nil), shop(site{"/assets/app.js": moduleWith(`import s from "/style.css" with {type: "css"}`)}), "3 pages"},
		"quoted import":  {shop(nil), shop(site{"/assets/app.js": moduleWith("/* a */ show(`\n/* b */ import 'react'`); import('./later.js')")}), "3 pages"},
		"remote import":  {shop(nil), shop(site{"/assets/app.js": moduleWith(`import "https://cdn.example.net/a.js"; import "data:text/javascript,1"`)}), "3 pages"},
		"front server":   {shop(viaFrontServer), shop(site{"/": pageWith(`<script src="/static/b.js"></script>`)}), "3 pages"},
		"moved page":     {shop(nil), shop(site{"/about": redirect("http://example.com/company/about/")}), "3 pages"},
		"cookie check":   {shop(nil), shop(site{"/about": cookieCheck}), "3 pages"},
		"lost key":       {shop(nil), shop(site{"/api/items": respond("application/hal+json", `{"results":[3]}`, "Access-Control-Allow-Origin", "*")}), "note: GET /api/items on v2 lacks 2 JSON keys of v1"},
		"rate limit":     {shop(nil), shop(site{"/about": status(429)}), "2 pages .* 1 page could not be compared"},
		"fix":            {shop(site{"/about": status(500)}), shop(nil), "2 pages"},
		"cold start":     {shop(nil), startingFor(40*time.Second, status(503)), "3 pages"},
		"late routes":    {shop(nil), startingFor(10*time.Second, status(404)), "3 pages"},
		"slow start":     {shop(nil), startingFor(55*time.Second, delay), "3 pages"},
		"broken stable":  {failing(1, 0), shop(nil), "^nothing was compared: GET / on v1 returns 500"},
		"no connection":  {nil, nil, "^nothing was compared: GET / on v1 cannot be reached from the host: no route"},
	} {
		t.Run(name, func(t *testing.T) {
			reply := (&trial{stable: c.stable, canary: c.canary}).run(t)
			expect(t, reply, pass, c.detail)
			if compared := !strings.HasPrefix(reply.Detail, "nothing"); compared != (reply.Value > 0) {
				t.Errorf("the value is %v", reply.Value)
			}
		})
	}
}

func TestRateLimiterWithStatus503(t *testing.T) {
	var mu sync.Mutex
	var latest time.Time
	limited := everywhere(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
		mu.Lock()
		defer mu.Unlock()
		if time.Since(latest) < 200*time.Millisecond {
			next = status(503)
		} else {
			latest = time.Now()
		}
		next(w, r)
	})
	expect(t, (&trial{stable: shop(nil), canary: limited}).run(t), pass, "3 pages")
}

func TestOnlyOneSymptomIsNamed(t *testing.T) {
	reply := (&trial{stable: shop(nil), canary: shop(site{"/": nil, "/about": nil, "/api/items": status(500)})}).run(t)
	expect(t, reply, breach, "; /about differs in the same way; also, /api/items returns 500$", "not-found:GET /", "not-found:GET /about")
}

func TestWarmup(t *testing.T) {
	tr := &trial{stable: shop(nil), canary: startingFor(100*time.Second, status(503)), input: &pluginv1.Rehearsal{WarmupSeconds: 120}}
	expect(t, tr.run(t), pass, "3 pages")
}

func TestUnreachableCanaryIsNoVerdict(t *testing.T) {
	expect(t, (&trial{stable: shop(nil)}).run(t), missing, "the host reaches v1, but not v2: no route")
}

func TestTrends(t *testing.T) {
	expect(t, (&trial{stable: shop(nil), canary: failing(0.2, 1)}).run(t), breach, `^v2 fails \d+ of \d+ requests \(GET /.* returns 500\); v1 fails 0$`, "failure")
	expect(t, (&trial{stable: shop(nil), canary: startingFor(time.Hour, delay)}).run(t), breach, `^v2 takes a median of 500ms`, "slow")
}

func TestRandomFailuresOfBothProveNothing(t *testing.T) {
	for seed := range uint64(20) {
		rate := []float64{0.02, 0.08, 0.3, 0.5}[seed%4]
		expect(t, (&trial{stable: failing(rate, seed), canary: failing(rate, seed+100)}).run(t), pass, "")
	}
}

func TestWhatIsSent(t *testing.T) {
	s := shop(site{
		"/":      pageWith(`<a href="/link">a</a><img src="/image"><script src="/private/a.js"></script><script src="/cron"></script>`),
		"/about": redirect("/logout"), "/a": redirect("/private/b"), "/b": redirect("/about2?token=a"),
	})
	tr := &trial{stable: s, canary: s, input: &pluginv1.Rehearsal{Exclude: []string{"/private"}}}
	for _, path := range []string{"/a", "/b", "/private/c"} {
		tr.input.Pages = append(tr.input.Pages, &donav1.Page{Url: "https://example.com" + path})
	}
	expect(t, tr.run(t), pass, "2 pages")
	for _, r := range tr.requests {
		if !slices.Contains([]string{"/", "/about", "/a", "/b", "/api/items"}, r.URL.Path) || r.Method != http.MethodGet {
			t.Fatalf("sent %s %s", r.Method, r.URL)
		}
		if got := fmt.Sprint(r.Host, " ", r.Header.Get("X-Forwarded-Proto"), " ", r.UserAgent()); got != "example.com https dodona-rehearsal" {
			t.Fatalf("sent %s", got)
		}
	}
}

func TestResponsesAreLimited(t *testing.T) {
	const secret = "confidential"
	chunk := []byte(strings.Repeat(secret, 1000))
	writeForever := func(w io.Writer) {
		for {
			if _, err := w.Write(chunk); err != nil {
				return
			}
		}
	}
	for name, c := range map[string]struct {
		handler http.HandlerFunc
		pages   float64
	}{
		"endless": {func(w http.ResponseWriter, _ *http.Request) {
			time.Sleep(5 * time.Second)
			writeForever(w)
		}, 3},
		"compressed": {func(w http.ResponseWriter, _ *http.Request) {
			time.Sleep(5 * time.Second)
			w.Header().Set("Content-Encoding", "gzip")
			writeForever(gzip.NewWriter(w))
		}, 3},
		"event stream": {func(w http.ResponseWriter, r *http.Request) {
			respond("text/event-stream", secret)(w, r)
			_ = http.NewResponseController(w).Flush()
			hang(w, r)
		}, 3},
		"unfinished body": {func(w http.ResponseWriter, r *http.Request) {
			_ = http.NewResponseController(w).Flush()
			hang(w, r)
		}, 2},
		"no response": {hang, 2},
		"huge header": {respond("text/html", secret, "X-Large", strings.Repeat("a", 64<<10)), 2},
	} {
		t.Run(name, func(t *testing.T) {
			s := shop(site{"/about": c.handler})
			tr := &trial{stable: s, canary: s}
			reply := tr.run(t)
			if reply.Verdict != pass || reply.Value != c.pages || tr.took > time.Minute {
				t.Errorf("after %s of virtual time: %v", tr.took, reply)
			}
			if strings.Contains(reply.String(), secret) {
				t.Errorf("the reply contains the body: %v", reply)
			}
		})
	}
}
