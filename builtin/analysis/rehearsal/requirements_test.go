package rehearsal

import (
	"crypto/rand"
	"net/http"
	"strings"
	"testing"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

func TestExplicitStatuses(t *testing.T) {
	run := func(about http.HandlerFunc, input *pluginv1.Rehearsal) *pluginv1.EvaluateReply {
		return (&trial{stable: shop(nil), canary: shop(site{"/about": about}), input: input}).run(t)
	}
	expect(t, run(status(410), &pluginv1.Rehearsal{SuccessStatuses: []uint32{410}}), pass, "2 pages.*accepted")
	expect(t, run(redirect("/login"), &pluginv1.Rehearsal{SuccessStatuses: []uint32{302}}), pass, "no difference")
	expect(t, run(redirect("/"), &pluginv1.Rehearsal{FailureStatuses: []uint32{302}}), breach, "returns 302", "failure:GET /about")
	expect(t, run(status(429), &pluginv1.Rehearsal{FailureStatuses: []uint32{429}}), breach, "returns 429", "failure:GET /about")
}

func TestRedirects(t *testing.T) {
	expect(t, (&trial{stable: shop(nil), canary: shop(site{"/": redirect("/about")})}).run(t), pass, "3 pages")
	expect(t, (&trial{stable: shop(nil), canary: shop(site{"/": redirect("/gone")})}).run(t), breach, "returns 404", "not-found:GET /")

	signOn := shop(site{"/": redirect("https://id.example.net/")})
	expect(t, (&trial{stable: signOn, canary: signOn}).run(t), pass, "2 pages.*redirect not followed")
	expect(t, (&trial{stable: signOn, canary: shop(site{"/": redirect("http://localhost:3000/")})}).run(t), breach, "localhost", "redirect:GET /")

	s, paths := catalog(3)
	allTo := func(target string) site {
		moved := shop(nil)
		for _, path := range paths {
			moved[path] = redirect(target + "?from=" + path)
		}
		return moved
	}
	expect(t, (&trial{stable: s, canary: allTo("/about"), morePages: paths}).run(t), breach, "redirects to /about",
		"redirect:GET /page-aa", "redirect:GET /page-ab", "redirect:GET /page-ac")
	expect(t, (&trial{stable: allTo("/"), canary: allTo("/about"), morePages: paths}).run(t), pass, "6 pages")
}

func TestCatchAllRoutes(t *testing.T) {
	app := shop(nil)["/"]
	greeting := func(w http.ResponseWriter, r *http.Request) { pageWith(r.URL.Path+rand.Text())(w, r) }
	run := func(catchAll http.HandlerFunc, canary site, paths ...string) *pluginv1.EvaluateReply {
		return (&trial{stable: shop(site{"*": catchAll}), canary: shop(canary), morePages: paths}).run(t)
	}
	expect(t, run(app, site{"*": app, "/.env": status(403), "/admin": status(403)}, "/.env", "/admin"), pass, "2: not a page of the site")
	expect(t, run(greeting, nil, "/admin"), pass, "not a page of the site")
	expect(t, run(app, site{"/cart": app}, "/cart", "/admin", "/shell.php"), pass, "4 pages")
	expect(t, run(app, nil, "/shell.php", "/cart", "/help"), breach, "404", "not-found:GET /cart", "not-found:GET /help")
	expect(t, run(app, site{"*": app, "/cart": status(500)}, "/cart"), breach, "500", "failure:GET /cart")
	expect(t, run(app, site{"*": app, "/about": status(404)}), breach, "404", "not-found:GET /about")
	expect(t, run(app, site{"*": app, "/": status(404)}), breach, "404", "not-found:GET /")
}

func TestOtherHostIsNamed(t *testing.T) {
	strict := everywhere(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
		outage(400, func() bool { return r.Host != "example.com" })(w, r, next)
	})
	tr := &trial{stable: shop(nil), canary: strict, input: &pluginv1.Rehearsal{Pages: []*donav1.Page{{Url: "https://www.example.com/"}}}}
	expect(t, tr.run(t), breach, "^GET www.example.com/ on v2 returns 400", "client-error:GET /")
}

func TestPrivatePages(t *testing.T) {
	private := func() site {
		return shop(site{"/": redirect("/login"), "/secret-plan": redirect("/login?next=/secret-plan"), "/secret-api": status(401), "/login": shop(nil)["/"]})
	}
	run := func(canary site, accepted ...string) *pluginv1.EvaluateReply {
		paths := []string{"/secret-plan", "/secret-api", "/secret-post"}
		reply := (&trial{stable: private(), canary: canary, morePages: paths, input: &pluginv1.Rehearsal{Accepted: accepted}}).run(t)
		if strings.Contains(reply.String(), "secret") {
			t.Errorf("the reply names a private page: %v", reply)
		}
		return reply
	}
	expect(t, run(private()), pass, `on 3 pages .* 4 pages could not be compared \(3: login required, 1: fails on stable\)`)
	broken := private()
	broken["/style.css"] = nil
	reply := run(broken)
	if reply.Verdict != breach {
		t.Errorf("with a broken login page: %v", reply)
	}
	expect(t, run(broken, reply.Differences...), pass, "")
}

func TestBrowserRules(t *testing.T) {
	const origin, local = "https://app.example.com", "http://localhost:3000"
	api := func(allowed, credentials string) site {
		return shop(site{"/api/items": respond(jsonType, "[1]", "Access-Control-Allow-Origin", allowed, "Access-Control-Allow-Credentials", credentials)})
	}
	expect(t, (&trial{stable: api("*", ""), canary: api(local, "")}).run(t), breach, "localhost:3000", "cors:GET /api/items")
	expect(t, (&trial{stable: api("*", ""), canary: api("https://example.net", ""), origin: origin}).run(t), breach, "example.net", "cors:GET /api/items")
	expect(t, (&trial{stable: api(origin, "true"), canary: api(origin, ""), origin: origin}).run(t), breach, "credentials", "cors:GET /api/items")
	expect(t, (&trial{stable: api("*", "true"), canary: api(origin, ""), origin: origin}).run(t), pass, "3 pages")
	expect(t, (&trial{stable: api("*", ""), canary: api(origin, "")}).run(t), pass, "3 pages")

	withScript := func(script http.HandlerFunc) *pluginv1.EvaluateReply {
		return (&trial{stable: shop(nil), canary: shop(site{"/": pageWith("<script src=/a.js></script>"), "/a.js": script})}).run(t)
	}
	expect(t, withScript(respond("text/plain", "f()", "X-Content-Type-Options", "nosniff")), breach, "text/plain", "asset:GET /")
	expect(t, withScript(respond("text/html", "\n<!doctype html>")), breach, "returns HTML", "asset:GET /")
	expect(t, withScript(respond("text/html", "f()")), pass, "3 pages")
}
