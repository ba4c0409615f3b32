package rehearsal

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

const testPassword = `c0rrect "horse" & battery+`

func linksTo(targets ...string) (markup string) {
	for _, target := range targets {
		markup += fmt.Sprintf(`<a href="%s">link</a> `, target)
	}
	return markup
}

// linkedShop has pages that only links lead to.
func linkedShop(changes site) site {
	s := shop(site{
		"/":         pageWith(`<link rel=stylesheet href=/style.css><img src=/logo.png>` + linksTo("/pricing", "/wiki?id=rota", "/team")),
		"/logo.png": respond("image/png", "PNG"),
		"/pricing":  pageWith("Prices " + linksTo("/terms")),
		"/terms":    pageWith("Terms " + linksTo("/deep")),
		"/team":     pageWith("Team"),
		"/wiki":     pageWith("Wiki"),
	})
	maps.Copy(s, changes)
	return s
}

func withLinks(stable, canary site) *trial {
	return &trial{stable: linkedShop(stable), canary: linkedShop(canary), input: &pluginv1.Rehearsal{Explore: "links"}}
}

// requested lists the distinct paths and queries.
func (tr *trial) requested(matches func(*http.Request) bool) (uris []string) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	for _, r := range tr.requests {
		if matches == nil || matches(r) {
			uris = append(uris, r.URL.RequestURI())
		}
	}
	slices.Sort(uris)
	return slices.Compact(uris)
}

func TestLinksFindFaults(t *testing.T) {
	hidden := "<!--" + filler + "-->"
	for _, c := range []struct {
		name               string
		canary             site
		detail, difference string
	}{
		{"second level", site{"/terms": status(500)}, "GET /terms on v2 returns 500", "failure:GET /terms"},
		{"query", site{"/wiki": nil}, `GET /wiki\?id=rota on v2 returns 404`, "not-found:" + classify.Page("GET /wiki", classify.Query("id=rota"))},
		{"text", site{"/about": respond("text/html", hidden+"Error")}, "shows only 5 bytes of text", "empty:GET /about"},
		{"image", site{"/logo.png": nil}, "loads /logo.png, which returns 404", "asset:GET /"},
		{"style sheet", site{"/style.css": respond("text/css", "<div>Fatal error")}, "loads /style.css, which returns HTML", "asset:GET /"},
		{"prefix", site{"/": pageWith(linksTo("/app/pricing", "/app/team"))}, "working ones, such as /app/pricing", "not-found:GET /"},
		{"localhost", site{"/": pageWith(linksTo("http://localhost:3000/pricing", "http://localhost:3000/team"))}, "own machine", "not-found:GET /"},
		{"warning", site{"/team": pageWith("<b>Deprecated</b>: x <!doctype html>")}, "text before its doctype", "exception:GET /team"},
		{"one text", site{"/pricing": pageWith("Oops"), "/wiki": pageWith("Oops"), "/team": pageWith("Oops")}, "same text as other pages", "empty:GET /team"},
	} {
		t.Run(c.name, func(t *testing.T) {
			expect(t, withLinks(nil, c.canary).run(t), breach, c.detail, c.difference)

			accepted := withLinks(nil, c.canary)
			accepted.input.Accepted = []string{c.difference}
			expect(t, accepted.run(t), pass, "no difference")

			off := withLinks(nil, c.canary)
			off.input.Explore = ""
			expect(t, off.run(t), pass, "no difference on 3 pages")
			if got := off.requested(nil); slices.ContainsFunc(got, func(uri string) bool { return !strings.Contains("/about /api/items /style.css", uri) }) {
				t.Errorf("without the setting, it requested %q", got)
			}
		})
	}
}

func TestLinksOfHealthyVersions(t *testing.T) {
	for _, c := range []struct {
		name           string
		stable, canary site
		detail         string
	}{
		{"unchanged", nil, nil, "no difference on 7 pages"},
		{"old dead link and image", site{"/team": nil, "/logo.png": nil}, site{"/team": nil, "/logo.png": nil}, "on 6 pages.*1: fails on stable"},
		{"one new dead link", nil, site{"/team": pageWith(linksTo("/jobs"))}, "note: v2 has a new link to /jobs, which returns 404"},
		{"one new dead image", nil, site{"/team": pageWith("<img src=/new.png>")}, "no difference"},
		{"text from a new script", nil, site{"/team": respond("text/html", "<script src=/assets/app.js></script><!--"+filler+"-->")}, "no difference"},
		{"shorter list", site{"/team": pageWith(strings.Repeat("<li>Baker", 3000))}, site{"/team": pageWith(strings.Repeat("<li>Baker", 300))}, "no difference"},
		{"comment before the doctype", nil, site{"/team": pageWith("\ufeff\n<!-- build 7 --><!doctype html>")}, "no difference"},
		{"robots.txt fails", site{"/robots.txt": status(500)}, nil, "3 pages.*could not be read"},
		{"robots.txt forbids all", site{"/robots.txt": respond("text/plain", "User-agent: *\nDisallow: /")}, nil, "3 pages.*forbids"},
		{"robots.txt allows Dodona", site{"/robots.txt": respond("text/plain", "User-agent: *\nDisallow: /\nUser-agent: dodona-rehearsal\nDisallow:")}, nil, "7 pages"},
		{"robots.txt is a page", site{"/robots.txt": pageWith("")}, nil, "7 pages"},
	} {
		t.Run(c.name, func(t *testing.T) { expect(t, withLinks(c.stable, c.canary).run(t), pass, c.detail) })
	}
}

func TestLinksThatAreNotFollowed(t *testing.T) {
	s := site{
		"/": pageWith(linksTo("/logout", "/cart/add/7", "/?add-to-cart=7", "/s/3f9a1c7e", "/jobs/nightly", "/private/a", "/a.zip", "https://other.example/a", "/team", "/old") +
			`<a rel="ugc NOFOLLOW" href=/a>a</a><a data-method=post href=/b>b</a><form action=/c></form><img src=/jobs/a.png>`),
		"/robots.txt": respond("text/plain", "\ufeffUser-agent: *\r\nCrawl-delay: soon\r\nDisallow: /private # comment\r\n"),
		"/team":       pageWith(`<meta name=robots content="noindex, nofollow">` + linksTo("/d")),
		"/old":        redirect("/private/b"),
	}
	tr := withLinks(s, s)
	tr.input.Exclude = []string{"/jobs"}
	expect(t, tr.run(t), pass, "no difference")
	if got, want := tr.requested(nil), []string{"/", "/about", "/api/items", "/old", "/robots.txt", "/team"}; !slices.Equal(got, want) {
		t.Errorf("requested %q, want %q", got, want)
	}
}

func TestGroupOfDeadLinks(t *testing.T) {
	menu := linksTo("/about", "/login", "/api/items", "/company/about/")
	tr := withLinks(site{"/": pageWith(menu + linksTo("/pricing", "/team", "/terms"))}, site{"/": pageWith(menu + linksTo("/x/pricing", "/x/team", "/x/terms"))})
	expect(t, tr.run(t), breach, "such as /x/pricing, which returns 404", "not-found:GET /")
}

func TestLinksThatAllLeadToOneMissingPage(t *testing.T) {
	const dead = "/notes/undefined"
	list := func(links ...string) site {
		return site{"/team": pageWith(linksTo(links...)), "/notes/1": pageWith("1"), "/notes/2": pageWith("2"), "/notes/3": pageWith("3")}
	}
	notes := list("/", "/about", "/notes/1", "/notes/2", "/notes/3", "/pricing", "/terms")
	for name, c := range map[string]struct {
		stable, canary site
		differs        bool
	}{
		"list":                         {notes, list("/", "/about", dead, dead, dead, "/pricing", "/terms"), true},
		"list with further links":      {list("/notes/1", "/about", "/notes/2", "/about", "/notes/3", "/terms"), list(dead, "/about", dead, "/about", dead, "/terms"), true},
		"all of two links":             {list("/notes/1", "/notes/2"), list(dead, dead), true},
		"two of many links":            {notes, list("/", "/about", dead, dead, "/notes/3", "/pricing", "/terms"), false},
		"one link in place of a list":  {notes, list("/", "/about", dead, "/pricing", "/terms"), false},
		"new link in other places":     {notes, list(dead, "/", dead, "/about", "/pricing", "/terms", dead), false},
		"new link beside other items":  {notes, list("/", "/about", "/login", dead, "/wiki", dead, "/company/about/", dead, "/pricing", "/terms"), false},
		"links that were already dead": {list("/gone/1", "/gone/2", "/gone/3"), list(dead, dead, dead), false},
		"links to one working page":    {notes, list("/", "/about", "/login", "/login", "/login", "/pricing", "/terms"), false},
	} {
		for mode, options := range map[string]Options{"rollout": {}, "compare": {BothVersions: true, Unpaced: true}} {
			t.Run(name+"/"+mode, func(t *testing.T) {
				tr := withLinks(c.stable, c.canary)
				tr.options = options
				if c.differs {
					expect(t, tr.run(t), breach, "in place of working ones, such as "+dead+", which returns 404", "not-found:GET /team")
				} else {
					expect(t, tr.run(t), pass, "no difference")
				}
			})
		}
	}
}

func TestContentLostWithinTheLayout(t *testing.T) {
	listing := func(count int) site {
		markup := linksTo("/pricing")
		for i := range count {
			markup += fmt.Sprintf(`<a href=/items/%d>Item %[1]d %s</a>`, i, filler[:80])
		}
		return site{"/terms": pageWith(markup)}
	}
	expect(t, withLinks(listing(20), listing(0)).run(t), breach, "has lost its content and 20 links", "empty:GET /terms")
	expect(t, withLinks(listing(20), listing(3)).run(t), pass, "no difference")
}

func TestInstallerInPlaceOfLogin(t *testing.T) {
	tr := withLinks(site{"/": redirect("/login")}, site{"/": redirect("/install/")})
	expect(t, tr.run(t), breach, "GET / on v2 redirects to /install/", "redirect:GET /")
}

func TestEndlessLinks(t *testing.T) {
	endless := func(w http.ResponseWriter, r *http.Request) {
		var targets []string
		for i := range 60 {
			targets = append(targets, fmt.Sprintf("/%c%c%s", 'a'+i%26, 'a'+i/26, r.URL.Path))
		}
		pageWith(linksTo(targets...))(w, r)
	}
	s := site{"/": endless, "*": endless}
	expect(t, withLinks(s, s).run(t), pass, "no difference on 43 pages")
}

func TestLoginWithHeader(t *testing.T) {
	hasHeader := func(r *http.Request) bool { return r.Header.Get("X-Key") == testPassword }
	private := func(next http.HandlerFunc) site {
		return site{"/orders": func(w http.ResponseWriter, r *http.Request) {
			if !hasHeader(r) {
				w.WriteHeader(http.StatusUnauthorized)
				return
			}
			next(w, r)
		}}
	}
	newTrial := func(stable, canary http.HandlerFunc) *trial {
		tr := withLinks(private(stable), private(canary))
		tr.input.Login, tr.input.LoginPaths = &donav1.ExploreLogin{Header: "X-Key"}, []string{"/orders", "https://other.example/a"}
		return tr
	}
	orders := pageWith(linksTo("/orders/7"))

	tr := newTrial(orders, redirect("https://confidential.example/"))
	reply := tr.run(t)
	expect(t, reply, breach, `GET /orders \(logged in\) on v2 redirects elsewhere`, "redirect:GET /orders")
	if strings.Contains(string(reply.Evidence), "confidential") {
		t.Errorf("the evidence has content from behind the login: %s", reply.Evidence)
	}

	tr = newTrial(orders, orders)
	expect(t, tr.run(t), pass, "no difference on 8 pages")
	if got, want := tr.requested(hasHeader), []string{"/orders"}; !slices.Equal(got, want) {
		t.Errorf("the header was sent to %q, want %q", got, want)
	}

	var state []byte
	for _, want := range []int{1, 0} {
		tr = newTrial(status(401), orders)
		tr.state = state
		reply = tr.run(t)
		state = reply.State
		expect(t, reply, pass, "explore_login failed, because v1 rejects the account")
		if got := len(slices.DeleteFunc(tr.requests, func(r *http.Request) bool { return !hasHeader(r) })); got != want {
			t.Errorf("a rejected secret was sent %d times, want %d", got, want)
		}
	}
}
