package rehearsal

import (
	"fmt"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/report"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

func document(body string) http.HandlerFunc {
	return respond("text/html", "<!doctype html><html><body><main>"+body+"</main><footer>Bakery</footer></body></html>")
}

// manual has twelve pages of one kind, of which only the crawl reaches the last four.
func manual(changes site) site {
	s := shop(nil)
	index := ""
	for letter := 'a'; letter <= 'l'; letter++ {
		path := fmt.Sprintf("/docs/%c", letter)
		s[path] = document("<p>Chapter " + path + "<p>" + filler)
		index += linksTo(path)
	}
	s["/"] = document(index)
	maps.Copy(s, changes)
	return s
}

func rolloutOf(stable, canary site) *trial {
	return &trial{stable: manual(stable), canary: manual(canary), input: &pluginv1.Rehearsal{Explore: "links", ExplorePages: 500}}
}

func comparisonOf(stable, canary site) *trial {
	tr := rolloutOf(stable, canary)
	tr.options = Options{BothVersions: true, Unpaced: true}
	return tr
}

func inBothModes(t *testing.T, name string, test func(t *testing.T, newTrial func(stable, canary site) *trial)) {
	t.Run(name+"/rollout", func(t *testing.T) { test(t, rolloutOf) })
	t.Run(name+"/compare", func(t *testing.T) { test(t, comparisonOf) })
}

func sitemapOf(root string, paths ...string) http.HandlerFunc {
	body := "<" + root + ">"
	for _, path := range paths {
		body += "<url><loc>https://www.example.org" + path + "</loc></url>"
	}
	return respond("application/xml", body+"</"+root+">")
}

// chapterWith returns a site whose first chapter has more links.
func chapterWith(changes site, links ...string) site {
	s := site{"/docs/a": document("<p>Chapter /docs/a<p>" + filler + "<p>" + linksTo(links...))}
	maps.Copy(s, changes)
	return s
}

func TestCrawlFindsBrokenPages(t *testing.T) {
	cut := respond("text/html", "<!doctype html><html><body><main><p>"+filler)
	inSitemap := func(page http.HandlerFunc) site {
		return site{"/sitemap.xml": sitemapOf("sitemapindex", "/posts.xml"), "/posts.xml": sitemapOf("urlset", "/blog/how-to-run"), "/blog/how-to-run": page}
	}
	records := func(paths ...string) site {
		s := chapterWith(nil, paths...)
		for _, path := range paths {
			s[path] = document("Item")
		}
		return s
	}
	bundled := func(name, text string) site {
		return site{name: moduleWith("1"), "/docs/a": respond("text/html", "<script src="+name+"></script>"+text)}
	}
	product := func(page http.HandlerFunc) site {
		return chapterWith(site{"/products/123456": page}, "/products/123456")
	}
	for name, c := range map[string]struct {
		stable, canary     site
		detail, difference string
	}{
		"server error":                {nil, site{"/docs/l": status(500)}, "^GET /docs/l on v2 returns 500; it works on v1; the link is on /$", "failure:GET /docs/l"},
		"missing script":              {nil, site{"/docs/l": document(filler + "<script src=/gone.js></script>")}, "loads /gone.js", "asset:GET /docs/l"},
		"removed but linked":          {nil, site{"/docs/l": nil}, "^GET /docs/l on v2 returns 404; it works on v1; the link is on /$", "not-found:GET /docs/l"},
		"redirect loop":               {nil, site{"/docs/l": redirect("/docs/l")}, "redirects in a loop", "redirect-loop:GET /docs/l"},
		"shortened":                   {nil, site{"/docs/l": document("Moved")}, "returns only", "empty:GET /docs/l"},
		"now private":                 {nil, site{"/docs/l": status(403)}, "returns 403", "denied:GET /docs/l"},
		"slow":                        {nil, site{"/docs/l": hang}, "does not finish", "failure:GET /docs/l"},
		"cut document":                {nil, site{"/docs/l": cut}, "is cut off", "empty:GET /docs/l"},
		"no document":                 {nil, site{"/docs/l": respond("text/html", "")}, "is cut off after 0 bytes", "empty:GET /docs/l"},
		"cut representative page":     {nil, site{"/docs/a": cut}, "is cut off", "empty:GET /docs/a"},
		"new page":                    {nil, chapterWith(site{"/jobs": status(500)}, "/jobs"), "it returns 404 on v1; the link is on /docs/a", "failure:GET /jobs"},
		"sitemap":                     {inSitemap(document("Run")), inSitemap(status(500)), "the link is on /posts.xml", "failure:GET /blog/how-to-run"},
		"number":                      {product(document("Rye")), product(status(500)), "/products/123456", "failure:GET /products/*"},
		"renamed representative page": {chapterWith(site{"/shop/rye": document("Rye")}, "/shop/rye"), chapterWith(site{"/shop/oat": document("Rye")}, "/shop/oat"), "404", "not-found:GET /shop/rye"},
		"login in the layout":         {nil, site{"/docs/a": redirect("/login"), "/login": document(filler + "<input type=password>")}, "redirects to /login", "redirect:GET /docs/a"},
		"maintenance in the layout":   {nil, site{"/docs/a": redirect("/maintenance"), "/maintenance": document("Back soon " + filler)}, "redirects to /maintenance", "redirect:GET /docs/a"},
		"error that leads home":       {nil, site{"/docs/a": respond("text/html", `<meta http-equiv=refresh content="5;url=/">Sorry`)}, "only", "empty:GET /docs/a"},
		"colon in a name":             {chapterWith(site{"/docs/a_:b": document("Text")}, "a_:b"), chapterWith(site{"/docs/a_:b": status(500)}, "a_:b"), "500", "failure:GET /docs/a_:b"},
		"fewer records":               {records("/items/11", "/items/12"), records("/items/1"), "GET /items/12 on v2 returns 404", "not-found:GET /items/*"},
		"link to the same sidebar":    {nil, site{"/docs/a": document("Sorry" + linksTo("/docs/b"))}, "only", "empty:GET /docs/a"},
		"error with a rebuilt bundle": {bundled("/a1.js", filler), bundled("/b2.js", "Server Error"), "only", "empty:GET /docs/a"},
		"error page with a link":      {nil, site{"/docs/a": document("Sorry" + linksTo("/help")), "/help": document("Help " + filler)}, "only", "empty:GET /docs/a"},
	} {
		inBothModes(t, name, func(t *testing.T, newTrial func(stable, canary site) *trial) {
			expect(t, newTrial(c.stable, c.canary).run(t), breach, c.detail, c.difference)
			accepted := newTrial(c.stable, c.canary)
			accepted.input.Accepted = []string{c.difference}
			expect(t, accepted.run(t), pass, "no difference")
		})
	}
}

func TestCrawlOfHealthyVersions(t *testing.T) {
	mail := func(id string) site { return chapterWith(site{"/mail/" + id: document("Hello")}, "/mail/"+id) }
	viaFrontServer := func(name string) http.HandlerFunc { return document("Text<script src=/static/" + name + "></script>") }
	untidy := site{"/docs/j": status(500), "/docs/k": nil, "/docs/l": respond("text/html", "<div><script src=/gone.js></script>"+filler)}
	shell := func(padding string) site {
		return site{"/docs/a": respond("text/html", "<script src=/assets/app.js></script><!--"+padding+"-->")}
	}
	for name, c := range map[string]struct {
		stable, canary site
		detail         string
	}{
		"unchanged":             {nil, nil, "; compared 15 of 15 known pages$"},
		"untidy":                {untidy, untidy, "compared 13 of 15 known pages, and not 2 pages: fails on stable"},
		"mistyped link":         {nil, chapterWith(nil, "/typo"), "a new link to /typo, which returns 404, on the page /docs/a;"},
		"meta refresh":          {nil, site{"/docs/a": respond("text/html", `<meta http-equiv=Refresh content="0; URL=/guide">`), "/guide": document(filler)}, "15 of 15"},
		"minified":              {nil, site{"/docs/a": respond("text/html", "<main>"+filler+"</main><footer>Bakery"), "/docs/l": respond("text/html", "<main>"+filler+"</main><p>Other")}, "15 of 15"},
		"random IDs":            {mail("xwgKaxto"), mail("pLmrtqza"), "no difference"},
		"front server":          {site{"/docs/b": viaFrontServer("a.js")}, chapterWith(site{"/docs/b": viaFrontServer("a.js"), "/jobs": viaFrontServer("b.js")}, "/jobs"), "no difference"},
		"split chapter":         {nil, site{"/docs/a": document(linksTo("/part")), "/part": document(filler)}, "16 of 16"},
		"smaller shell":         {shell(filler), shell(""), "shows its content only in a browser"},
		"page about installing": {nil, site{"/docs/a": redirect("/docs/installation"), "/docs/installation": document(filler)}, "15 of 15"},
		"failing sitemap":       {nil, site{"/sitemap.xml": status(500)}, "note: the sitemap /sitemap.xml on v2 returns 500"},
	} {
		inBothModes(t, name, func(t *testing.T, newTrial func(stable, canary site) *trial) {
			expect(t, newTrial(c.stable, c.canary).run(t), pass, c.detail)
		})
	}
}

// archive has a sitemap of many pages.
func archive(pages int, wrap middleware) site {
	var paths []string
	for i := range pages {
		paths = append(paths, fmt.Sprint("/posts/", i))
	}
	s := site{"*": document("Post")}.with(wrap)
	s["/sitemap.xml"], s["/robots.txt"] = sitemapOf("urlset", paths...), status(404)
	return s
}

func counting(n *atomic.Int64) middleware {
	return func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
		n.Add(1)
		next(w, r)
	}
}

func TestRolloutCrawlsOnlyTheCanary(t *testing.T) {
	var onStable, onCanary atomic.Int64
	tr := rolloutOf(archive(600, counting(&onStable)), archive(600, counting(&onCanary)))
	expect(t, tr.run(t), pass, `compared 503 of 615 known pages, and not 112 pages: over the page limit \(raise explore_pages\)`)
	if onStable.Load() != 0 || onCanary.Load() != 488 {
		t.Errorf("stable got %d requests for posts, and the canary %d", onStable.Load(), onCanary.Load())
	}

	gone := outage(404, func() bool { return true })
	stale := archive(200, gone)
	stale["*"] = site{"": stale["*"]}.with(counting(&onStable))[""]
	expect(t, rolloutOf(stale, archive(200, gone)).run(t), pass, "180: may be faulty")
	if onStable.Load() != maxAskedStable {
		t.Errorf("stable got %d requests for missing posts", onStable.Load())
	}
	expect(t, rolloutOf(archive(200, counting(&onStable)), stale).run(t), breach, "the link is on /sitemap.xml", "not-found:GET /posts/*")
}

func TestDisturbedCrawlNeverStopsIdenticalVersions(t *testing.T) {
	for _, code := range []int{403, 429, 500, 503} {
		inBothModes(t, fmt.Sprint(code), func(t *testing.T, newTrial func(stable, canary site) *trial) {
			quota := func() site { return archive(150, outage(code, requestsBetween(60, 1e6))) }
			expect(t, newTrial(quota(), quota()).run(t), pass, "no difference")
			for seed := range uint64(3) {
				flaky := archive(60, sometimes(code, 0.2, seed))
				expect(t, newTrial(flaky, flaky).run(t), pass, "no difference")
				shared := archive(60, outage(code, between(int(seed), 30)))
				expect(t, newTrial(shared, shared).run(t), pass, "no difference")
			}
		})
	}
}

func TestLocalVersionsNeedNoPauses(t *testing.T) {
	untidy := site{"/docs/b": nil, "/docs/c": status(500), "/docs/d": document("Text<img src=/gone.png><script src=/gone.js></script>")}
	tr := comparisonOf(untidy, untidy)
	expect(t, tr.run(t), pass, "no difference")
	if tr.took > 0 {
		t.Errorf("paused for %s of virtual time", tr.took)
	}

	var seen []time.Time
	tr = comparisonOf(nil, site{"/docs/a": status(500), "/docs/l": status(500)})
	tr.options.Suspect = func(string) { seen = append(seen, time.Now()) }
	expect(t, tr.run(t), breach, "returns 500", "failure:GET /docs/a", "failure:GET /docs/l")
	if len(seen) != 2 || !seen[0].Equal(seen[1]) {
		t.Errorf("the broken pages were shown at %v", seen)
	}

	starting := site{"/docs/a": manual(nil)["/docs/a"], "/docs/l": manual(nil)["/docs/l"]}.with(outage(500, between(0, 40)))
	expect(t, comparisonOf(nil, starting).run(t), pass, "15 of 15")
}

func TestLocalVersionWithANewRateLimit(t *testing.T) {
	for _, perSecond := range []float64{2, 3, 10} {
		expect(t, comparisonOf(nil, manual(nil).with(limiter(perSecond))).run(t), pass, "15 of 15")
	}
}

func TestSkippedLinksAreCountedAndNeverRequested(t *testing.T) {
	s := chapterWith(site{
		"/robots.txt":  respond("text/plain", "User-agent: *\nDisallow: /löschen\nSitemap: https://example.com/map.xml\nSitemap: /jobs/map.xml"),
		"/map.xml":     sitemapOf("urlset", "/jobs/listed", "/löschen/8"),
		"/docs/k":      redirect("/jobs/redirected"),
		"/docs/l":      document(`<a rel=nofollow href=/secret>a</a><form action=/form></form><script src=/jobs/a.js></script>` + linksTo("/logout?token=abc")),
		"/todo/7/done": document("Done"),
	}, "/docs/hooks", "/jobs/nightly", "/l%C3%B6schen/7", "/todo/7/done")
	inBothModes(t, "site", func(t *testing.T, newTrial func(stable, canary site) *trial) {
		tr := newTrial(s, s)
		tr.input.Exclude = []string{"/jobs"}
		expect(t, tr.run(t), pass, "compared 15 of 23 known pages")
		got := map[cause][]string{}
		for _, gap := range tr.result.Coverage.Skipped {
			got[cause(gap.Cause)] = gap.Examples
			if gap.Remedy == "" {
				t.Errorf("%q has no remedy", gap.Cause)
			}
		}
		want := map[cause][]string{
			mayAct: {"/docs/hooks", "/logout?token=*"}, excluded: {"/jobs/nightly", "/jobs/listed"}, markedNoFollow: {"/secret"},
			disallowed: {"/l%C3%B6schen/7", "/l%C3%B6schen/8"}, notFollowed: {"/docs/k"},
		}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("skipped %q", got)
		}
		if unexpected := tr.requested(func(r *http.Request) bool { return tr.stable[r.URL.Path] == nil }); len(unexpected) > 0 {
			t.Errorf("requested %q", unexpected)
		}
		if n := len(slices.DeleteFunc(tr.requests, func(r *http.Request) bool { return r.URL.Path != "/todo/7/done" })); n != 2 {
			t.Errorf("a link was requested %d times, want once from each version", n)
		}
	})
}

func TestLinksBehindAKeyAreOnlyCounted(t *testing.T) {
	inbox := func(text string) site {
		return site{"/inbox": document(linksTo("/reset/confidential", "/invoices/481516", "/draft")), "/draft": document("confidential " + text)}
	}
	tr := comparisonOf(inbox("a"), inbox("b"))
	tr.input.Pages = []*donav1.Page{{Url: "https://example.com/inbox?key=confidential", Listed: true}}
	expect(t, tr.run(t), pass, "not 2 pages: linked with a listed query")
	if all := fmt.Sprint(*tr.result); strings.Contains(all, "confidential") || strings.Contains(all, "481516") {
		t.Errorf("got %s", all)
	}
}

func TestCrawlWaitsForTheWarmup(t *testing.T) {
	tr := rolloutOf(nil, site{"/docs/l": status(500)})
	tr.input.WarmupSeconds = 300
	expect(t, tr.run(t), breach, "returns 500", "failure:GET /docs/l")
}

func TestAddedPageWithTheScriptOfUnseenPages(t *testing.T) {
	formula := document("A page with a formula<script src=/vendor/math.js></script>")
	tr := rolloutOf(site{"/docs/l": formula}, chapterWith(site{"/docs/l": formula, "/docs/m": formula}, "/docs/m"))
	tr.input.ExplorePages = 10
	expect(t, tr.run(t), pass, "note: GET /docs/m on v2 loads /vendor/math.js")
}

func TestChangesAreListed(t *testing.T) {
	var visits atomic.Int64
	version := func(name, intro string, links ...string) site {
		s := site{}
		for _, path := range []string{"/docs/b", "/docs/c", "/docs/k", "/docs/l"} {
			body := "<p>" + path + filler + "<p>Version <b>" + name + "</b>"
			if path == "/docs/l" {
				body += "<p>" + intro + "<p>" + linksTo(links...)
			}
			s[path] = func(w http.ResponseWriter, r *http.Request) {
				document(fmt.Sprint(body, "<p>Visit ", visits.Add(1)))(w, r)
			}
		}
		s[links[0]] = document("Offer")
		return s
	}
	tr := comparisonOf(version("1", "An introduction", "/summer", "/gone"), version("2", "", "/winter", "/typo"))
	expect(t, tr.run(t), pass, "no difference")
	got := tr.result.Site
	if targets := fmt.Sprint(got.Changed[0].Details); targets != `[link "link": /summer → /winter link "link": /gone → /typo]` {
		t.Errorf("the changed targets are %s", targets)
	}
	got.DeadLinks[0].Note = ""
	for i := range got.Changed {
		got.Changed[i].Details, got.Changed[i].Diff, got.Changed[i].Place = nil, nil, report.Place{}
	}
	want := report.Site{
		Coverage: got.Coverage, Added: []string{"/winter"}, Removed: []report.Removal{{Page: "/summer", Reason: "returns 404"}},
		DeadLinks: []report.DeadLink{{Page: "/docs/l", Link: "/typo", Reason: "returns 404"}},
		Changed: []report.Change{
			{Pages: []string{"/docs/l"}, Lost: []string{"An introduction"}, Added: []string{}},
			{Pages: []string{"/docs/b", "/docs/c", "/docs/k", "/docs/l"}, Lost: []string{"Version 1"}, Added: []string{"Version 2"}},
		},
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v\nwant %+v", got, want)
	}
}

func TestHollowResults(t *testing.T) {
	only := func(tr *trial) *trial {
		tr.input.Exclude = []string{"/about", "/api"}
		return tr
	}
	empty := site{"/": respond("text/html", "")}
	expect(t, only(comparisonOf(empty, empty)).run(t), pass, `^nothing was compared: .*1: empty page`)
	// Without a page, a quiet API would wait for requests.
	expect(t, only(rolloutOf(empty, empty)).run(t), pass, `^no difference on 1 page .*compared 0 of 1 known page`)
	expect(t, only(rolloutOf(empty, empty)).run(t), pass, `; for 1 page, only the status and the files were compared$`)

	absolute := site{"/": document(linksTo("https://www.example.org/a", "https://www.example.org/b"))}
	tr := comparisonOf(absolute, absolute)
	tr.run(t)
	if tr.result.OtherSite != "https://www.example.org" {
		t.Errorf("the other site is %q", tr.result.OtherSite)
	}

	tr = only(comparisonOf(nil, nil))
	tr.stable = site{"*": status(500)}
	expect(t, tr.run(t), pass, "no difference on 13 pages")
	if len(tr.result.Fixed) != 13 {
		t.Errorf("fixed %q", tr.result.Fixed)
	}
}

func TestFirstPageRedirectsAreFollowed(t *testing.T) {
	gate := func(target string, next http.HandlerFunc) site {
		return site{"/": func(w http.ResponseWriter, r *http.Request) {
			if r.URL.RawQuery == "" {
				redirect(target)(w, r)
			} else {
				next(w, r)
			}
		}}
	}
	const login = "/?controller=AuthController&action=login"
	expect(t, rolloutOf(gate(login, document(filler)), gate(login, status(404))).run(t), breach, "GET / on v2 returns 404", "not-found:GET /")
	short := document(filler[:100] + "<!--" + filler + "-->")
	expect(t, rolloutOf(gate("/?id=3f9a1c7e", document(filler)), gate("/?id=77b0e2aa", short)).run(t), breach, "shows only", "empty:GET /")

	excluded := site{"/": redirect("/jobs/run")}
	tr := rolloutOf(excluded, excluded)
	tr.input.Exclude = []string{"/jobs"}
	expect(t, tr.run(t), pass, "redirect not followed")
}
