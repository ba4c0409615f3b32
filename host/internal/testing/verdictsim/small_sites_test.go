package verdictsim

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

const savePath = "/api/posts/1"

var siteSeeds = flag.Uint64("site-seeds", 1, "how often each small site is released")

// team is a site behind a login, on which the first writers of its users also save. edit applies
// to the users' requests on both variants, so a rehearsal finds nothing.
func team(users, writers int, edit func(*exchange)) release {
	return release{
		follows: true,
		rewrite: func(r *request, _ string, random *rand.Rand) {
			*r = request{client: random.IntN(users), method: http.MethodGet, status: 200, bytes: 2000, latency: 40 * time.Millisecond}
			r.path = []string{"/", "/board", "/pricing", "/?page_id=7", "/?p=3"}[random.IntN(5)]
			if r.client < writers && random.IntN(3) == 0 {
				r.method, r.path = http.MethodPost, savePath
			}
		},
		respond: func(x *exchange) {
			if x.client != ownRequest {
				edit(x)
			}
		},
	}
}

// smallSite has ten actions a minute.
func smallSite(r release, seed uint64) scenario {
	return scenario{trace: steady, rate: 1.0 / 6, rehearse: true, release: r, seed: seed, before: 20 * time.Minute}
}

// breaks returns a status for one path of the canary, and counts those responses.
func breaks(path string, status int, count *atomic.Int64) func(*exchange) {
	return onCanary(func(x *exchange) {
		if x.path == path {
			x.status = status
			count.Add(1)
		}
	})
}

func TestFewUsersProveABrokenRoute(t *testing.T) {
	for _, c := range []struct {
		users, writers int
		path           string
		status         int
		maxFailures    int64
		reason         string
	}{
		{5, 3, savePath, 404, 6, `^POST /#[0-9a-f]{8} returned 404 .* access log`},
		{5, 3, savePath, 500, 6, `^POST /#[0-9a-f]{8} failed \(500\)`},
		{1, 1, savePath, 405, 6, `returned 405`},
		{1, 0, "/board", 500, 8, `^GET /#[0-9a-f]{8} failed \(500\)`},
		{5, 5, savePath, 401, 12, `returned 401`},
		{5, 3, savePath, 400, 6, `returned 400`},
		{5, 5, savePath, 400, 6, `returned 400`},
		{1, 1, savePath, 400, 20, `returned 400`},
		{5, 0, "/?page_id=7", 500, 6, `^GET /\?#[0-9a-f]{8} failed \(500\)`},
	} {
		for seed := range *siteSeeds {
			t.Run(fmt.Sprint(c.users, " users ", c.status, c.path, " ", seed), func(t *testing.T) {
				var failures atomic.Int64
				smallSite(team(c.users, c.writers, breaks(c.path, c.status, &failures)), seed).run(t, func(t *testing.T, s *simulation) {
					s.expect(time.Hour, rolledBack, c.reason)
					if n := failures.Load(); n > c.maxFailures {
						t.Errorf("%d requests failed, want at most %d", n, c.maxFailures)
					}
					if report := s.detail().String(); c.writers < 5 && strings.Contains(report, "posts") {
						t.Errorf("the report names a rare path: %s", report)
					}
				})
			})
		}
	}
}

// After one failed save, the only user who still saves is on stable.
func TestSuspectedRouteIsTriedAgain(t *testing.T) {
	const everyone, nobody = -1, -2
	for _, broken := range []bool{true, false} {
		var writer atomic.Int64
		writer.Store(everyone)
		site := team(6, 6, func(x *exchange) {
			if x.canary && x.path == savePath {
				first := writer.CompareAndSwap(everyone, nobody)
				x.failIf(first || broken)
			}
			if !x.canary && x.elapsed > 4*time.Minute {
				writer.CompareAndSwap(nobody, int64(x.client))
			}
		})
		user := site.rewrite
		site.rewrite = func(r *request, page string, random *rand.Rand) {
			user(r, page, random)
			switch writer.Load() {
			case everyone:
			case int64(r.client):
				r.method, r.path = http.MethodPost, savePath
			default:
				r.method, r.path = http.MethodGet, "/"
			}
		}
		smallSite(site, 1).run(t, func(_ *testing.T, s *simulation) {
			if broken {
				s.expect(20*time.Minute, rolledBack, `^POST .* failed \(500\)`)
			} else {
				s.expect(20*time.Minute, promoted, "")
			}
		})
	}
}

func TestAcceptAPrivateRoute(t *testing.T) {
	for _, path := range []string{savePath, "/?page_id=7"} {
		smallSite(team(3, 3, breaks(path, 404, new(atomic.Int64))), 1).run(t, func(t *testing.T, s *simulation) {
			s.expect(time.Hour, rolledBack, "#")
			must(t, s.accept(canary))
			s.start()
			s.expect(time.Hour, promoted, "not compared: not-found:")
		})
	}
}

// redirects applies pairs of a path and its target to the canary.
func redirects(pairs ...string) func(*exchange) {
	return onCanary(func(x *exchange) {
		for i := 0; i < len(pairs); i += 2 {
			if x.path == pairs[i] {
				x.status, x.location = http.StatusPermanentRedirect, pairs[i+1]
			}
		}
		if x.path == "/missing" {
			x.status = http.StatusNotFound
		}
	})
}

// withStranger gives half of a site's requests to one client that keeps no cookies.
func withStranger(site release, path string) release {
	users := site.rewrite
	site.rewrite = func(r *request, page string, random *rand.Rand) {
		users(r, page, random)
		if random.IntN(2) == 0 {
			r.client, r.method, r.path = scanner, http.MethodGet, path
		}
	}
	return site
}

func rejectsStranger(status int) func(*exchange) {
	return onCanary(func(x *exchange) {
		if x.client == scanner {
			x.status = status
		}
	})
}

// mistypes rejects the first five writes of one user on the canary.
func mistypes(status int) func(*exchange) {
	var attempts atomic.Int64
	return onCanary(func(x *exchange) {
		if x.client == 0 && x.path == savePath && attempts.Add(1) <= 5 {
			x.status = status
		}
	})
}

func TestUntidySitesArePromoted(t *testing.T) {
	for seed := range *siteSeeds {
		for name, site := range map[string]release{
			"a mistyped password": team(5, 1, mistypes(401)),
			"an invalid form":     team(1, 1, mistypes(422)),
			"five bad requests":   team(3, 3, mistypes(400)),
			"a moved page":        team(6, 3, redirects("/pricing", "/plans")),
			"a moved first page":  team(6, 3, redirects("/", "/board")),
			"an added parameter":  team(6, 3, redirects("/board", "/board?_rsc=1")),
			"a blocked scraper":   withStranger(team(6, 3, rejectsStranger(403)), "/pricing"),
			"a limited scraper":   withStranger(team(6, 3, rejectsStranger(429)), "/pricing"),
			"hidden dot files":    withStranger(team(6, 3, rejectsStranger(404)), "/.env"),
			"a mail server that is down for both": team(5, 3, func(x *exchange) {
				x.failIf(x.path == savePath && x.elapsed > -5*time.Minute)
			}),
			"a user whose saves always fail": team(5, 3, func(x *exchange) { x.failIf(x.path == savePath && x.client == 0) }),
			"a brief outage":                 team(2, 2, named("both fail for 30 s").respond),
		} {
			t.Run(fmt.Sprint(name, " ", seed), func(t *testing.T) {
				smallSite(site, seed).run(t, func(_ *testing.T, s *simulation) { s.expect(time.Hour, promoted, "") })
			})
		}
	}
}

func TestAForgottenPasswordDoesNotTripleTheWait(t *testing.T) {
	var attempts atomic.Int64
	site := team(1, 1, breaks(savePath, http.StatusForbidden, &attempts))
	user := site.rewrite
	site.rewrite = func(r *request, page string, random *rand.Rand) {
		user(r, page, random)
		if n := attempts.Load(); n >= 5 { // the user has given up
			r.method, r.path = http.MethodGet, "/"
		} else if n > 0 {
			r.method, r.path = http.MethodPost, savePath
		}
	}
	smallSite(site, 1).run(t, func(_ *testing.T, s *simulation) { s.expect(15*time.Minute, promoted, "not proven: .*returned 403") })
}

func TestBrokenRedirects(t *testing.T) {
	for name, edit := range map[string]func(*exchange){
		"to a missing page": redirects("/board", "/missing"),
		"to the login":      redirects("/board", "/login"),
		"in a circle":       redirects("/board", "/pricing", "/pricing", "/board"),
		"to one page":       redirects("/", "/oops", "/board", "/oops", "/pricing", "/oops"),
		"to localhost": func(x *exchange) {
			if x.path == "/board" {
				x.status, x.location = http.StatusFound, map[bool]string{false: "https://id.example.com/", true: "http://localhost:3000/"}[x.canary]
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			smallSite(team(6, 0, edit), 1).run(t, func(_ *testing.T, s *simulation) { s.expect(time.Hour, rolledBack, "redirected|returned 404") })
		})
	}
}
