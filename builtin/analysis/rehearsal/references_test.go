package rehearsal

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"
)

// lastChapter returns a site whose last chapter, which only the crawl reaches, has more markup.
func lastChapter(markup string, others site) site {
	s := site{"/docs/l": document("<p>Chapter /docs/l<p>" + filler + "<p>" + markup)}
	for path, handler := range others {
		s[path] = handler
	}
	return s
}

func TestUntidySitesPass(t *testing.T) {
	uploads := func(names ...string) (markup string) {
		for _, name := range names {
			markup += "<img src=/media/" + name + ".png>"
		}
		return markup
	}
	old := lastChapter("<img src=/gone.png><link rel=stylesheet href=/gone.css>"+linksTo("/gone.pdf", "/gone", "/docs/a#gone"), nil)
	merged := site{"/guide": document("<p>Chapter /docs/j<p>Chapter /docs/k<p>Chapter /docs/l<p>" + filler)}
	for _, path := range []string{"/docs/j", "/docs/k", "/docs/l"} {
		merged[path] = respond("text/html", `<meta http-equiv=refresh content="0; /guide">`)
	}
	stub := func(target string) http.HandlerFunc {
		return respond("text/html", `<meta http-equiv=refresh content="0;url=`+target+`">Moved`)
	}
	elsewhere := site{"/": stub("https://www.example.org/"), "/sitemap.xml": sitemapOf("urlset", "/docs/a")}
	refresh := func(content string) site {
		return lastChapter(`<meta http-equiv=refresh content="`+content+`">`, nil)
	}
	for name, c := range map[string]struct {
		stable, canary site
		detail         string
	}{
		"old faults":                  {old, old, `in \d+ requests; 1 page could not be compared \(1: fails on stable\); compared`},
		"uploads of another server":   {lastChapter(uploads("a", "b"), nil), lastChapter(uploads("b", "c", "d"), nil), "15 of 15"},
		"merged pages":                {nil, merged, "15 of 15"},
		"moved to another site":       {nil, site{"/docs/a": stub("https://other.example/"), "/docs/l": http.RedirectHandler("https://other.example/", http.StatusMovedPermanently).ServeHTTP}, "no difference"},
		"moved after a while":         {nil, site{"/docs/l": respond("text/html", `<meta http-equiv=refresh content="5;url=/docs/k">Moved`)}, "15 of 15"},
		"first page leads elsewhere":  {elsewhere, elsewhere, "4 of 4"},
		"moved to an unsafe path":     {nil, site{"/docs/a": stub("/docs/run")}, "1: redirect not followed"},
		"moved to a page about setup": {nil, site{"/docs/l": stub("/guide/setup"), "/guide/setup": document(paragraphs("setup", 9))}, "15 of 15"},
		"new icon":                    {site{"/docs/l": document("<link rel=icon href=/a.ico>" + filler), "/a.ico": respond("image/x-icon", "ICO")}, lastChapter("<link rel=icon href=/b.ico>", nil), "15 of 15"},
		"reloads itself":              {nil, refresh("0;url=/docs/l"), "15 of 15"},
		"session timeout":             {nil, refresh("1800;url=/login"), "no difference"},
		"only the script is left":     {site{"/docs/l": respond("text/html", "<script src=/assets/app.js></script>Sale")}, site{"/docs/l": respond("text/html", "<script src=/assets/app.js></script>")}, "no difference"},
		"script no longer needed":     {lastChapter("<script src=/assets/app.js></script>", nil), nil, "15 of 15"},
		"new page that opens soon":    {nil, chapterWith(site{"/shop": status(503)}, "/shop"), "note: GET /shop on v2 returns 503"},
		"reworded error":              {lastChapter("<p class=error>No rye", nil), lastChapter("<p class=error>Rye is out", nil), `requests; compared`},
		"alert above an empty list":   {nil, lastChapter(`<p class="alert alert-info" role=alert>No orders`, nil), `requests; compared`},
		"hidden or quoted errors":     {nil, lastChapter(`<p class=error hidden>Required</p><pre><i class=error>}</i></pre><div class="admonition error">Beware</div>`, nil), `requests; compared`},
		"login box":                   {nil, site{"/docs/l": redirect("/guide"), "/guide": document(filler + filler + "<form><input type=password></form>")}, "15 of 15"},
	} {
		inBothModes(t, name, func(t *testing.T, newTrial func(stable, canary site) *trial) {
			expect(t, newTrial(c.stable, c.canary).run(t), pass, c.detail)
		})
	}
}

func TestScriptThatAnotherServerMayProvide(t *testing.T) {
	const script = "<script src=/static/form.js></script>"
	added := chapterWith(site{"/contact": document(filler + script)}, "/contact")
	expect(t, rolloutOf(nil, added).run(t), pass, "note: GET /contact on v2 loads /static/form.js, which returns 404")
	expect(t, comparisonOf(nil, added).run(t), breach, "loads /static/form.js", "asset:GET /contact")
	expect(t, rolloutOf(nil, lastChapter(script, nil)).run(t), pass, "note: v2 has a new script /static/form.js, which returns 404, on the page /docs/l")
	expect(t, comparisonOf(nil, lastChapter(script, nil)).run(t), breach, "loads /static/form.js", "asset:GET /docs/l")
}

func TestAcceptedFileIsAcceptedOnEveryPage(t *testing.T) {
	withLogo := func(logo http.HandlerFunc) site {
		return lastChapter("<img src=/logo.png>", site{"/about": document(filler + "<img src=/logo.png>"), "/logo.png": logo})
	}
	tr := comparisonOf(withLogo(respond("image/png", "PNG")), withLogo(nil))
	tr.input.Accepted = []string{"asset:GET /about"}
	expect(t, tr.run(t), pass, "15 of 15")
}

func TestOnlyLinksThatVisitorsReachFailAVersion(t *testing.T) {
	run := func(lastLinks ...string) *trial {
		stale := document(linksTo("/old"))
		tr := comparisonOf(site{"/old": document("Old"), "/404.html": stale}, lastChapter(linksTo("/z"), site{"/404.html": stale, "/z": document(linksTo("/zz")), "/zz": document(linksTo(lastLinks...))}))
		tr.options.StableFiles, tr.options.CanaryFiles = []string{"/404.html", "/old"}, []string{"/404.html"}
		tr.run(t)
		return tr
	}
	if tr := run("/"); tr.result.Reply.Verdict != pass || len(tr.result.Removed) != 1 || len(tr.result.DeadLinks) != 1 {
		t.Errorf("with a link on an unlinked page: %s, %+v", tr.result.Reply.Detail, tr.result.Site)
	}
	expect(t, run("/404.html").result.Reply, breach, "GET /old on v2 returns 404; it works on v1; the link is on /404.html", "not-found:GET /old")
}

func TestFindingsThatFailNoVersion(t *testing.T) {
	version := func(id, style, markup string) site {
		return lastChapter("<link rel=stylesheet href=/style.css>"+linksTo("/docs/k#setup", "/docs/k#never", "#top")+markup, site{
			"/docs/k": document("<h2 id=" + id + ">Setup</h2>" + filler), "/style.css": respond("text/css", style),
		})
	}
	tr := comparisonOf(version("setup", "a{}", ""), version("set-up", "b{}", "<img src=/new.png><p class=error>No stock</p>"+linksTo("#typo")))
	expect(t, tr.run(t), pass, "requests; note: GET /docs/l on v2 shows a new error message: No stock; note: v2 has a new image /new.png")
	var got []string
	for _, link := range slices.Concat(tr.result.DeadLinks, tr.result.DeadAnchors) {
		got = append(got, link.Page+" "+link.Link)
	}
	if want := []string{"/docs/l /new.png", "/docs/l /docs/k#setup", "/docs/l /docs/l#typo"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if files := fmt.Sprint(tr.result.ChangedFiles); files != "[{/style.css /docs/l}]" || !tr.result.PageNotes[0].Urgent {
		t.Errorf("got the changed files %s, and the notes %v", files, tr.result.PageNotes)
	}
}

func TestTextThatMovesFromTheFirstPage(t *testing.T) {
	news := paragraphs("news", 120)
	stable, canary := site{"/": document(news + linksTo("/docs/a"))}, site{"/": document(linksTo("/news/", "/docs/a")), "/news/": document(news)}
	inBothModes(t, "news", func(t *testing.T, newTrial func(stable, canary site) *trial) {
		expect(t, newTrial(stable, canary).run(t), pass, "no difference")
	})
}

func TestRefreshHeaderIsARedirect(t *testing.T) {
	withRefresh := func(target string) site {
		return shop(site{"/about": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Refresh", "0; url="+target)
			w.WriteHeader(http.StatusFound)
		}})
	}
	stable := shop(site{"/about": redirect("/login")})
	expect(t, (&trial{stable: stable, canary: withRefresh("/login")}).run(t), pass, "1: login required")
	expect(t, (&trial{stable: shop(nil), canary: withRefresh("/gone")}).run(t), breach, "returns 404", "not-found:GET /about")
}

func TestUnusualLinksAreFollowed(t *testing.T) {
	for markup, path := range map[string]string{
		linksTo("/sale/50%-off"):                          "/sale/50%-off",
		linksTo(`shop\offer`):                             "/docs/shop/offer",
		"<map><area href=/map></map>":                     "/map",
		"<iframe src=/frame></iframe>":                    "/frame",
		"<svg><title/></svg>" + linksTo("/after-an-icon"): "/after-an-icon",
	} {
		reply := comparisonOf(lastChapter(markup, site{path: document("Text")}), lastChapter(markup, site{path: status(500)})).run(t)
		if reply.Verdict != breach {
			t.Errorf("%s: %s", markup, reply.Detail)
		}
	}
	many := site{"/docs/l": document(strings.Repeat(linksTo("/docs/a"), 30_000))}
	expect(t, comparisonOf(many, many).run(t), pass, "15 of over 15 known pages")
}

func TestSlowSiteIsCrawledToItsEnd(t *testing.T) {
	for _, latency := range []time.Duration{250 * time.Millisecond, 600 * time.Millisecond, 1600 * time.Millisecond} {
		version := func(last http.HandlerFunc) site {
			s := manual(archive(298, slowly(0)))
			s["/posts/20"], s["/posts/297"] = status(429), last // one such page is no rate limit
			return s.with(slowly(latency))
		}
		tr := comparisonOf(version(document("Post")), version(status(500)))
		tr.options.CrawlTime = DefaultCrawlTime
		expect(t, tr.run(t), breach, "^GET /posts/297 on v2 returns 500", "failure:GET /posts/*")
	}
}

func TestRateLimitEndsTheCrawlEarly(t *testing.T) {
	limited := func() site { return archive(600, outage(429, requestsBetween(100, 1e6))) }
	tr := comparisonOf(limited(), limited())
	tr.options.CrawlTime = DefaultCrawlTime
	expect(t, tr.run(t), pass, "pages: "+string(noTime)+".*or set --pages, which allows more time")
	if tr.took > DefaultCrawlTime+15*time.Second {
		t.Errorf("took %s of virtual time", tr.took)
	}
}

func TestRefreshToAMissingPageNamesIt(t *testing.T) {
	stub := site{"/docs/a": respond("text/html", `<meta http-equiv=refresh content="0; /docs/typo">`)}
	inBothModes(t, "stub", func(t *testing.T, newTrial func(stable, canary site) *trial) {
		expect(t, newTrial(nil, stub).run(t), breach, "GET /docs/a on v2 refreshes to /docs/typo, which returns 404", "not-found:GET /docs/a")
	})
}

func TestEscapedAnchors(t *testing.T) {
	headings := map[string]string{ // the ID for each fragment
		"can-i-bring-a-dog%3F": "can-i-bring-a-dog%3F", "caf%C3%A9": "caf%C3%A9", "q%26a": "q%26a",
		"größe": "gr%C3%B6%C3%9Fe", "men%C3%BC": "menü", "50%-%C3%BCber": "50%-über",
	}
	faq := func(hasLinks, hasIDs bool) site {
		var own, other string
		for fragment, id := range headings {
			if hasLinks {
				own += linksTo("#" + fragment)
				other += linksTo("/docs/k#" + fragment)
			}
			if hasIDs {
				own += `<h2 id="` + id + `">Question</h2>`
			}
		}
		return lastChapter(other, site{"/docs/k": document(filler + own)})
	}
	for _, c := range []struct {
		name           string
		stable, canary site
		dead           int
	}{
		{"added", faq(false, false), faq(true, true), 0},
		{"removed", faq(true, true), faq(true, false), len(headings)},
		{"always dead", faq(true, false), faq(true, false), 0},
	} {
		tr := comparisonOf(c.stable, c.canary)
		expect(t, tr.run(t), pass, "no difference")
		if len(tr.result.DeadAnchors) != c.dead {
			t.Errorf("%s: got %v, want %d", c.name, tr.result.DeadAnchors, c.dead)
		}
	}
}
