package verdictsim

import (
	"math/rand/v2"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// These tests cover where traffic may go. Package judge tests what counts as a proof.

// baking promotes a version on several random sites, whose users then return.
func baking(t *testing.T, test func(t *testing.T, s *simulation, users int)) {
	for seed := range 4 * *siteSeeds {
		random := rand.New(rand.NewPCG(seed, 5))
		users := 4 + random.IntN(8)
		c := smallSite(team(users, users, func(*exchange) {}), seed)
		c.settings, c.proxyCount = withBake, 1+random.IntN(2)
		c.before, c.rate = 3*time.Minute, 0.5
		c.run(t, func(t *testing.T, s *simulation) {
			s.awaitPromotion(canary)
			test(t, s, users)
		})
	}
}

// request waits a few seconds, and returns the status and the variant of a client's response.
func (s *simulation) request(client int, path string) (status int, variant string) {
	time.Sleep(between(s.random, 2*time.Second, 5*time.Second))
	r := request{client: client, method: http.MethodGet, path: path, status: http.StatusOK, bytes: 2000, latency: 40 * time.Millisecond}
	if path == savePath {
		r.method = http.MethodPost
	}
	response, variant := s.send(choose(s.random, s.proxies...), &exchange{request: r})
	return response.Code, variant
}

func TestOneUserNeverGetsTheOldPage(t *testing.T) {
	baking(t, func(t *testing.T, s *simulation, users int) {
		denial := []int{500, 403, 404, 500}[s.seed%4]
		s.release.respond = onCanary(func(x *exchange) {
			if x.client == 0 {
				x.status = denial
			}
		})
		s.request(1, "/board")
		time.Sleep(5 * time.Second)
		s.startProxies() // they have not seen the page work
		for i := range 120 {
			if i > 60 && i%5 == 0 {
				delete(s.cookies, 0)
			}
			client := choose(s.random, 0, 0, 0, 0, s.random.IntN(users))
			if _, variant := s.request(client, choose(s.random, "/board", "/board?again", savePath)); variant != canary {
				t.Fatalf("seed %d: request %d of client %d was served by %s", s.seed, i, client, variant)
			}
		}
		s.expect(0, promoted, "")
	})
}

func TestOnlyAFailedClientsNextAttemptMoves(t *testing.T) {
	baking(t, func(t *testing.T, s *simulation, users int) {
		s.release.respond = onCanary(func(x *exchange) { x.failIf(x.path == savePath && x.client != 0) })
		credit, moved := map[int]int{}, 0 // each failure allows one attempt
		for range 600 {
			client, path := s.random.IntN(users), choose(s.random, "/board", savePath, savePath)
			status, variant := s.request(client, path)
			if !s.promotionStands() {
				break
			}
			if status != http.StatusOK {
				credit[client]++
			}
			if variant == canary {
				continue
			}
			moved++
			credit[client]--
			notified := strings.Contains(strings.Join(s.rollouts.Alarms(), ""), "a test is running")
			if credit[client] < 0 || path != savePath || !notified {
				t.Fatalf("seed %d: client %d got %s from the old version; notified: %t", s.seed, client, path, notified)
			}
		}
		s.expectReturn(0, canary, `POST /api/posts/\* failed`)
		if moved == 0 || len(s.copies) > 0 {
			t.Errorf("seed %d: %d requests were moved, and these were repeated: %v", s.seed, moved, s.copies)
		}
	})
}

func TestTestEndsWithoutTheHost(t *testing.T) {
	baking(t, func(t *testing.T, s *simulation, _ int) {
		s.release.respond = breaks(savePath, 500, new(atomic.Int64))
		s.sendTraffic(10*time.Minute, func() bool { return !s.testRuns() })
		time.Sleep(time.Second)
		s.server.Stop()
		reachesOld := func() (reached bool) {
			for range 4 {
				_, variant := s.request(1, savePath)
				reached = reached || variant == stable
			}
			return reached
		}
		before := reachesOld()
		time.Sleep(10 * time.Minute)
		if after := reachesOld(); !before || after {
			t.Errorf("seed %d: the test ran at first: %t; ten minutes later: %t", s.seed, before, after)
		}
	})
}

func TestWritesGoOnlyToThePredecessor(t *testing.T) {
	baking(t, func(t *testing.T, s *simulation, _ int) {
		s.releaseNext("v3")
		time.Sleep(11 * time.Minute)
		s.release.respond = func(x *exchange) {
			x.failIf(x.path == savePath && x.variant == "v3")
			if x.path == savePath && x.variant == stable {
				t.Errorf("seed %d: the fallback got a write", s.seed)
			}
		}
		s.sendTraffic(20*time.Minute, s.promotionStands)
		s.sendTraffic(time.Minute, always)
		if state := s.variant(canary).State; state != donav1.VariantStatus_STATE_SERVING {
			t.Errorf("seed %d: the predecessor is %s", s.seed, state)
		}
	})
}

func TestTrafficReturnsOnceIfTheOldVersionIsWorse(t *testing.T) {
	baking(t, func(t *testing.T, s *simulation, _ int) {
		s.release.respond = func(x *exchange) {
			x.failIf(x.canary && x.path == "/board")
			x.failIf(!x.canary && x.path == savePath)
		}
		s.expectReturn(20*time.Minute, canary, "GET /board failed")
		s.sendTraffic(15*time.Minute, always)
		status, variant := s.request(1, savePath)
		alarms := strings.Join(s.rollouts.Alarms(), "\n")
		if status != http.StatusOK || s.count(rollout.Rollback) != 2 || !strings.Contains(alarms, "v2 was rolled back, but serves again") {
			t.Errorf("seed %d: %s returns %d after %d rollbacks; alarms: %s", s.seed, variant, status, s.count(rollout.Rollback), alarms)
		}
		s.releaseNext("v3")
		if alarms := s.rollouts.Alarms(); len(alarms) > 0 {
			t.Errorf("seed %d: the next release has the alarms %q", s.seed, alarms)
		}
	})
}

func TestRejectedVersionStopsAfterTheStandbyTime(t *testing.T) {
	baking(t, func(_ *testing.T, s *simulation, _ int) {
		s.release.respond = breaks("/board", 500, new(atomic.Int64))
		s.expectReturn(20*time.Minute, canary, "GET /board failed")
		s.release.respond = func(x *exchange) { x.failIf(x.path == savePath) } // an outage is no reason to return
		s.sendTraffic(3*time.Minute, always)
		s.release.respond = nil
		s.sendTraffic(6*time.Minute, always)
		s.expectRunning(stable, canary)
		s.sendTraffic(2*time.Minute, always)
		s.expectRunning(stable)
	})
}

func TestWhatAPersonDecidedGetsOnlyWarnings(t *testing.T) {
	for name, settings := range map[string]func(*donav1.StartRolloutRequest){
		"promote --all": withBake,
		"an advisory comparison": func(r *donav1.StartRolloutRequest) {
			withStandby(r)
			r.Analysis = []*donav1.AnalysisQuery{comparegate.AdvisoryQuery(), {Name: fixedGate, Provider: fixedGate, NoMaxValue: true}}
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := smallSite(team(4, 4, func(*exchange) {}), 1)
			c.settings, c.rate, c.before = settings, 0.5, 3*time.Minute
			c.run(t, func(t *testing.T, s *simulation) {
				if s.spec().Auto {
					time.Sleep(5 * time.Second)
					_, err := s.rollouts.Control(t.Context(), "test", &donav1.ControlRolloutRequest{Service: web, Action: donav1.ControlRolloutRequest_ACTION_PROMOTE_ALL})
					must(t, err)
				}
				s.expect(10*time.Minute, promoted, "")
				time.Sleep(2 * time.Second)
				s.release.respond = func(x *exchange) {
					x.failIf(x.path == "/board")
					if !x.canary {
						t.Errorf("the old version got %s", x.path)
					}
				}
				s.sendTraffic(11*time.Minute, always)
				s.expectWarning(`^GET /board keeps failing on v2; .* users affected: 4; to go back, run: dona rollout rollback web --to v1; ` +
					`to accept it, run: dona rollout accept web --variant v2 --difference 'failure:GET /board'$`)
				must(t, s.accept(canary, "failure:GET /board"))
				if warnings := s.replayWhile(2*time.Minute, always).Warnings; len(warnings) > 0 {
					t.Errorf("after accepting it, got %q", warnings)
				}
			})
		})
	}
}

func TestWarningOutlastsTheStartOfTheNextRollout(t *testing.T) {
	c := smallSite(team(4, 4, func(*exchange) {}), 1)
	c.settings = func(r *donav1.StartRolloutRequest) { r.Auto = true }
	c.run(t, func(t *testing.T, s *simulation) {
		s.awaitPromotion(canary)
		s.release.respond = breaks(savePath, 403, new(atomic.Int64))
		s.sendTraffic(11*time.Minute, always)
		s.expectWarning("^POST")
		s.setHealthy("v3", true)
		time.Sleep(time.Minute)
		if status := s.detail().Status; status.CanaryVariant != "v3" || len(status.Warnings) == 0 || s.standbyStops() {
			t.Errorf("the standby stops: %t; %v", s.standbyStops(), status)
		}
	})
}
