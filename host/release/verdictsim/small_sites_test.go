package verdictsim

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/release/rollout"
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

// These sites keep no standby, so the steps are their only chance.
func TestFewUsersProveABrokenRoute(t *testing.T) {
	var failures []int
	releases := uint64(0)
	for _, c := range []struct {
		users, writers int
		path           string
		status         int
		reason         string
	}{
		{5, 3, savePath, 404, `POST /api/posts/\* returned 404`},
		{5, 3, savePath, 500, `POST /api/posts/\* failed \(500\)`},
		{1, 0, "/board", 500, `GET /#[0-9a-f]{8} failed \(500\).* access log|of the same users on v1; users affected: 1`},
		{5, 5, savePath, 401, `returned 401`},
		{5, 5, savePath, 400, `returned 400`},
		{5, 0, "/?page_id=7", 500, `GET /\?#[0-9a-f]{8} failed \(500\)`},
	} {
		for range 3 * *siteSeeds {
			releases++
			var failed atomic.Int64
			smallSite(team(c.users, c.writers, breaks(c.path, c.status, &failed)), releases).run(t, func(t *testing.T, s *simulation) {
				status := s.replay(time.Hour)
				if status.State != rolledBack {
					t.Logf("%v, seed %d: %s after %d failures: %s", c, releases, status.State, failed.Load(), status.Reason)
					return
				}
				s.expect(0, rolledBack, c.reason)
				failures = append(failures, int(failed.Load()))
			})
		}
	}
	slices.Sort(failures)
	if 4*uint64(len(failures)) < 3*releases || failures[len(failures)/2] > 20 {
		t.Errorf("of %d releases, want three quarters rolled back after a median of at most 20 failures, got %v", releases, failures)
	}
}

func TestOnlyUsersRefusalsAreNamedInThePromotion(t *testing.T) {
	smallSite(team(1, 1, breaks(savePath, 405, new(atomic.Int64))), 0).run(t, func(t *testing.T, s *simulation) {
		if status := s.replay(time.Hour); !strings.Contains(status.Reason, "returned 405") || s.count(rollout.Held) > 0 {
			t.Errorf("got %s after %d holds: %s", status.State, s.count(rollout.Held), status.Reason)
		}
	})
}

// After one failed save, the users who still save are on stable until the last step.
func TestSuspectedRouteIsTriedAgain(t *testing.T) {
	for _, broken := range []bool{true, false} {
		var failed, lastStep atomic.Bool
		site := team(6, 6, func(x *exchange) {
			if x.canary && x.path == savePath {
				x.failIf(failed.CompareAndSwap(false, true) || broken)
			}
		})
		user := site.rewrite
		site.rewrite = func(r *request, page string, random *rand.Rand) {
			user(r, page, random)
			if page == canary && failed.Load() && !lastStep.Load() {
				r.method, r.path = http.MethodGet, "/"
			}
		}
		smallSite(site, 1).run(t, func(_ *testing.T, s *simulation) {
			s.sendTraffic(time.Hour, func() bool { return s.latest().NextPercent < 100 })
			s.replay(time.Minute)
			lastStep.Store(true)
			if broken {
				s.expect(20*time.Minute, rolledBack, `^POST .* failed \(500\)`)
			} else {
				s.expect(2*time.Minute, promoted, "")
			}
		})
	}
}

func TestAcceptAPrivateRoute(t *testing.T) {
	for _, path := range []string{savePath, "/?page_id=7"} {
		smallSite(team(1, 1, breaks(path, 500, new(atomic.Int64))), 1).run(t, func(t *testing.T, s *simulation) {
			s.expect(time.Hour, rolledBack, "#")
			must(t, s.accept(canary))
			s.start()
			s.expect(time.Hour, promoted, "not compared: failure:")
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
	smallSite(site, 1).run(t, func(_ *testing.T, s *simulation) {
		s.expect(15*time.Minute, promoted, "1 route with too few failures to decide")
	})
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
