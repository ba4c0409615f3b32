package verdictsim

import (
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

func TestRehearsalHarmsNobody(t *testing.T) {
	reasons := map[string]string{
		"fails 20%":                   `v2 fails \d+ of \d+ requests`,
		"always 404":                  `^built-in rehearsal: GET / on v2 returns 404; it works on v1; \d+ other pages differ.* dona rollout accept web --variant v2$`,
		"redirects to itself":         "redirects in a loop",
		"empty bodies":                "returns only 0 bytes",
		"10 times slower":             "v2 takes a median of|does not finish within 10s",
		"one path fails":              "GET /cart on v2 returns 500",
		"scripts are HTML":            `GET / on v2 loads /assets/app.b81d04e2.js, which returns HTML; it works on v1`,
		"error pages with status 200": "returns only 200 bytes",
	}
	for name, reason := range reasons {
		t.Run(name, func(t *testing.T) {
			scenario{rate: 0.1, rehearse: true, release: named(name), before: time.Hour}.run(t, func(t *testing.T, s *simulation) {
				s.expect(90*time.Second, rolledBack, reason)
				if s.canaryRequests > 0 {
					t.Errorf("%d requests of visitors reached the canary", s.canaryRequests)
				}
			})
		})
	}
}

func TestRehearsalPromotesQuietSites(t *testing.T) {
	for i, r := range releases {
		if r.kind != good || r.scan > 0 {
			continue
		}
		t.Run(r.name, func(t *testing.T) {
			scenario{rate: 0.03, rehearse: true, release: r, seed: uint64(i), before: 2 * time.Hour}.run(t, func(_ *testing.T, s *simulation) {
				s.expect(time.Hour, promoted, "; rehearsal: ")
			})
		})
	}
}

func TestRehearsalWithoutVisitors(t *testing.T) {
	scenario{rehearse: true}.run(t, func(t *testing.T, s *simulation) {
		time.Sleep(3 * time.Minute)
		s.expect(0, promoted, `no requests were compared with v1; rehearsal: no difference on 1 page in \d+ requests$`)
		if holds := s.count(rollout.Held); holds > 0 {
			t.Errorf("the rollout held %d times", holds)
		}
	})
	// Without a page that works on stable, the rehearsal is no evidence.
	private := release{respond: func(x *exchange) { x.status = http.StatusUnauthorized }}
	scenario{rehearse: true, release: private}.run(t, func(_ *testing.T, s *simulation) {
		time.Sleep(15 * time.Minute)
		if status := s.expect(0, holding, "no caller reports requests"); !strings.Contains(strings.Join(status.Warnings, ""), "GET / on v1 returns 401") {
			s.t.Errorf("the warnings are %q", status.Warnings)
		}
	})
}

func TestRehearsalLearnsTheHostWithoutAPage(t *testing.T) {
	onlyQueries := release{rewrite: func(r *request, _ string, _ *rand.Rand) {
		r.client, r.method, r.path, r.status = 1, http.MethodGet, "/login?next=/", 200
	}}
	scenario{rate: 0.1, rehearse: true, release: onlyQueries, before: 5 * time.Minute}.run(t, func(t *testing.T, s *simulation) {
		s.replay(time.Minute)
		if first := s.rehearsed[0]; first.Host+first.URL.RequestURI() != "example.org/" {
			t.Errorf("the rehearsal requested %s from %s", first.URL, first.Host)
		}
	})
}

func TestRehearsalDoesNotOutweighFailedRequests(t *testing.T) {
	writes := release{
		rewrite: func(r *request, _ string, _ *rand.Rand) {
			r.method, r.path, r.status, r.burst = http.MethodPost, "/orders", 200, false
		},
		respond: onCanary(func(x *exchange) { x.failIf(x.method == http.MethodPost) }),
	}
	scenario{rate: 0.02, rehearse: true, release: writes, seed: 1}.run(t, func(t *testing.T, s *simulation) {
		if status := s.replay(2 * time.Hour); status.State != rolledBack {
			t.Errorf("after %d failed requests: %v", s.canaryRequests, status)
		}
	})
}

// behindLogin has pages that a rehearsal cannot see. fault edits the canary's responses to users.
func behindLogin(fault func(*exchange)) release {
	return release{
		rewrite: func(r *request, _ string, random *rand.Rand) {
			*r = request{client: random.IntN(4), method: http.MethodGet, status: 200, bytes: 2000, latency: 40 * time.Millisecond}
			r.path = []string{"/", "/cart", "/search"}[random.IntN(3)]
		},
		respond: func(x *exchange) {
			if x.client != ownRequest && x.canary {
				fault(x)
			}
		},
	}
}

var steady = newTrace("without bursts", []request{{method: http.MethodGet, path: "/", status: 200, bytes: 2000}})

func TestSecondOpinions(t *testing.T) {
	var requests []int
	for status, protects := range map[int]bool{500: true, 404: true, 403: false, 302: false} {
		for seed := range uint64(5) {
			broken := behindLogin(func(x *exchange) { x.status = status })
			scenario{trace: steady, rate: 0.05, rehearse: true, countsHarm: true, release: broken, seed: seed, before: 2 * time.Hour}.run(t, func(t *testing.T, s *simulation) {
				s.expect(time.Hour, rolledBack, `on v2, and 0 of \d+ on v1`)
				requests = append(requests, s.canaryRequests)
				if protects != (s.harmed == 0) {
					t.Errorf("status %d: the canary got %d requests and harmed %d", status, s.canaryRequests, s.harmed)
				}
				all := s.detail().Comparison.All
				if counted := all.Canary.Requests; counted < 5 || len(all.Canary.Symptoms) != 1 {
					t.Errorf("status %d: the gate did not see the canary's responses: %v", status, all.Canary)
				}
			})
		}
	}
	slices.Sort(requests)
	if requests[len(requests)/2] > 20 {
		t.Errorf("want a median of at most 20 requests to the canary, got %v", requests)
	}
}

// Without a new draw, all four users would stay on stable in one of 16 rollouts.
func TestFewUsersReachARehearsedCanary(t *testing.T) {
	broken := behindLogin(func(x *exchange) { x.status = 500 })
	for seed := range uint64(24) {
		scenario{trace: steady, rate: 1.0 / 45, rehearse: true, release: broken, seed: seed, before: 30 * time.Minute}.run(t, func(t *testing.T, s *simulation) {
			status, record := s.replay(time.Hour), s.latest().Record
			idle := record.EndedMs-record.CreatedMs < 180_000 && s.detail().Comparison.All.Stable.Requests == 0 // no user came in time
			if status.State != rolledBack && !idle {
				t.Errorf("seed %d: %s after %d requests to the canary: %s", seed, status.State, s.canaryRequests, status.Reason)
			}
		})
	}
}

func TestCopiesAreBoundedAndNotCounted(t *testing.T) {
	outage := behindLogin(nil)
	outage.respond = func(x *exchange) { x.failIf(x.client != ownRequest && x.elapsed > 0) }
	settings := func(r *donav1.StartRolloutRequest) { r.Schedule = r.Schedule[2:] }
	scenario{rate: 20, rehearse: true, release: outage, before: time.Minute, settings: settings}.run(t, func(t *testing.T, s *simulation) {
		first := s.position
		s.replay(time.Minute)
		time.Sleep(5 * time.Second)
		copies := s.copies["/"] + s.copies["/cart"] + s.copies["/search"]
		if copies == 0 || copies > 2*(20+60) {
			t.Errorf("two proxies sent %d copies in a minute", copies)
		}
		all := s.detail().Comparison.All
		if counted := int(all.Canary.Requests + all.Stable.Requests); counted > s.position-first {
			t.Errorf("%d requests were sent, and %d counted", s.position-first, counted)
		}
	})
}

func TestUnsafeRequestsAreNeverSent(t *testing.T) {
	unsafe := []string{
		"/invite/3f9a1c7e55d2", "/s/kQ7xP2mZ9vLr", "/page?token=a", "/wp-cron.php", "/nightly", "/auth/return", "/logout", "/private/report", "/form",
	}
	site := release{
		rewrite: func(r *request, _ string, random *rand.Rand) {
			*r = request{client: random.IntN(50), method: http.MethodGet, path: "/cart", status: 200, bytes: 2000, latency: time.Millisecond}
			if random.IntN(2) == 0 {
				r.path = unsafe[random.IntN(len(unsafe))]
			}
			switch r.path {
			case "/nightly": // a cron job with an ordinary name
				r.client = scanner
			case "/auth/return":
				r.status = http.StatusFound
			case "/form":
				r.method = http.MethodPost
			}
		},
		respond: func(x *exchange) { x.failIf(x.client != ownRequest && x.elapsed > 0 && x.dice < 0.3) },
	}
	exclude := func(r *donav1.StartRolloutRequest) { r.RehearseExclude = []string{"/private"} }
	scenario{rate: 2, rehearse: true, release: site, before: 10 * time.Minute, settings: exclude}.run(t, func(t *testing.T, s *simulation) {
		s.replay(10 * time.Minute)
		var paths []string
		for _, req := range s.rehearsed {
			paths = append(paths, req.Host+req.URL.RequestURI())
			if req.Header.Get("Cookie") != "" {
				t.Fatalf("a rehearsal sent the cookie %s", req.Header.Get("Cookie"))
			}
		}
		if got := strings.Join(slices.Compact(slices.Sorted(slices.Values(paths))), " "); got != "example.org/ example.org/cart" {
			t.Errorf("the rehearsal requested %s", got)
		}
		if len(s.copies) != 1 || s.copies["/cart"] == 0 {
			t.Errorf("the proxies repeated %v", s.copies)
		}
	})
	scenario{rate: 2, release: site, before: time.Minute}.run(t, func(t *testing.T, s *simulation) {
		s.replay(3 * time.Minute)
		if len(s.rehearsed)+len(s.copies) > 0 {
			t.Errorf("without the setting, Dodona sent %d requests and repeated %v", len(s.rehearsed), s.copies)
		}
	})
}

func TestStoredPathsApplyToEveryRehearsal(t *testing.T) {
	stored := func(r *donav1.StartRolloutRequest) {
		r.RehearseExclude, r.RehearsePaths = []string{"/cart"}, []string{"/listed"}
	}
	byHand := func(s *simulation) {
		must(s.t, s.rollouts.Start(s.t.Context(), "test", scenario{rehearse: true}.spec()))
	}
	scenario{rate: 1, rehearse: true, settings: stored, begin: byHand, before: time.Minute}.run(t, func(t *testing.T, s *simulation) {
		var requests []*pluginv1.EvaluateRequest
		must(t, s.store.View(t.Context(), func(tx store.ReadTx) (err error) {
			requests, err = s.rollouts.DryRunRequests(tx, scenario{rehearse: true}.spec())
			return err
		}))
		if in := requests[1].Rehearsal; !slices.Equal(in.Exclude, []string{"/cart"}) || in.Pages[0].Url != "http://example.org/listed" {
			t.Errorf("a dry run gets %v", in)
		}
		s.replay(time.Minute)
		if first := s.rehearsed[0].URL.Path; first != "/listed" {
			t.Errorf("the rehearsal began with %s", first)
		}
	})
}

func TestAcceptWhatARehearsalFound(t *testing.T) {
	removed := release{respond: onCanary(func(x *exchange) {
		if x.path == "/cart" || x.path == "/search" {
			x.status = http.StatusGone
		}
	})}
	scenario{rate: 1, rehearse: true, release: removed, before: 10 * time.Minute}.run(t, func(t *testing.T, s *simulation) {
		if status := s.expect(time.Minute, rolledBack, "returns 410"); !strings.HasPrefix(status.Difference, "not-found:GET /") {
			t.Errorf("the difference is %q", status.Difference)
		}
		must(t, s.accept(canary)) // both routes, and it lifts the quarantine
		s.start()
		s.expect(time.Hour, promoted, "not compared: not-found:GET /cart, not-found:GET /search")
		if len(s.copies) > 0 {
			t.Errorf("the proxies repeated %v", s.copies)
		}
	})
}

func TestRehearsalAppliesSuccessStatuses(t *testing.T) {
	removed := release{respond: onCanary(func(x *exchange) {
		if x.path == "/cart" {
			x.status = http.StatusGone
		}
	})}
	settings := func(r *donav1.StartRolloutRequest) {
		r.RehearsePaths, r.SuccessStatuses = []string{"/cart"}, []string{"409-411", "NotFound"}
	}
	scenario{rehearse: true, release: removed, settings: settings}.run(t, func(_ *testing.T, s *simulation) {
		time.Sleep(3 * time.Minute)
		s.expect(0, promoted, `1 page could not be compared \(1: accepted difference or status\)`)
	})
}

func TestAcceptDuringARollout(t *testing.T) {
	removed := behindLogin(func(x *exchange) {
		if x.path == "/cart" {
			x.status = http.StatusGone
		}
	})
	scenario{rate: 0.1, rehearse: true, release: removed, before: time.Hour, seed: 3}.run(t, func(t *testing.T, s *simulation) {
		s.replayWhile(time.Hour, func() bool { return len(s.copies) == 0 })
		must(t, s.accept(canary, "not-found:GET /cart"))
		time.Sleep(5 * time.Second)
		clear(s.copies)
		s.expect(time.Hour, promoted, "not compared: not-found:GET /cart")
		if len(s.copies) > 0 {
			t.Errorf("the proxies repeated %v", s.copies)
		}
	})
}
