package verdictsim

import (
	"cmp"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

var shop = sync.OnceValue(func() *trace { return generate(1) })

func named(name string) release {
	for _, r := range releases {
		if r.name == name {
			return r
		}
	}
	panic("unknown release: " + name)
}

// run simulates the generated traffic, by default at 10 requests/s.
func (c scenario) run(t *testing.T, test func(*testing.T, *simulation)) {
	if testing.Short() {
		t.Skip("long test")
	}
	c.trace, c.rate = cmp.Or(c.trace, shop()), cmp.Or(c.rate, 10)
	c.simulate(t, test)
}

// expect replays traffic for at most limit, and checks the state and the reason.
func (s *simulation) expect(limit time.Duration, state donav1.RolloutStatus_State, reason string) *donav1.RolloutStatus {
	s.t.Helper()
	status := s.replay(limit)
	if status.State != state || !regexp.MustCompile(reason).MatchString(status.Reason) {
		s.t.Fatalf("after %s: got %s: %s\nwant %s: %s", time.Since(s.started), status.State, status.Reason, state, reason)
	}
	return status
}

func TestDefaultVerdicts(t *testing.T) {
	reasons := map[string]string{
		"fails 20%": `failed \(500\)`, "always 404": "^the service returned 404", "always 401": "^the service returned 401",
		"redirects to itself": "redirected to itself", "empty bodies": "empty response", "10 times slower": `was slow .*\(median`,
		"fails 3%": `^the service failed`, "one path fails": `^GET /cart failed`,
		"one path is 404":  `^GET /cart returned 404 for \d+ of \d+ visitors on v2, and 0 of \d+ on v1; .* dona rollout accept web --variant v2$`,
		"scripts are HTML": `^GET /assets/\*\.js returned HTML instead of a script or style sheet`,
		"dead links":       `returned 404 .*GET /registry/packages/left-pad\.tgz`,
	}
	for i, r := range releases {
		t.Run(r.name, func(t *testing.T) {
			scenario{release: r, rehearse: r.wrongContent, seed: uint64(i), before: time.Minute}.run(t, func(_ *testing.T, s *simulation) {
				if r.kind == good {
					s.expect(15*time.Minute, promoted, `no worse than v1 in \d+ requests from \d+ visitors; failures in up to \d+% .* missed`)
				} else {
					s.expect(15*time.Minute, rolledBack, reasons[r.name])
				}
			})
		})
	}
}

func TestFixForBrokenStable(t *testing.T) {
	for _, status := range []int{401, 404, 500} {
		fix := release{respond: func(x *exchange) {
			if !x.canary {
				x.status = status
			}
		}}
		scenario{release: fix}.run(t, func(_ *testing.T, s *simulation) { s.expect(15*time.Minute, promoted, "no worse than v1") })
	}
}

func TestFewClients(t *testing.T) {
	for _, clients := range []int{1, 2, 8} {
		scenario{rate: 1, clients: clients, release: named("always 404")}.run(t, func(_ *testing.T, s *simulation) {
			s.expect(time.Hour, rolledBack, "returned 404")
		})
		scenario{rate: 1, clients: clients, release: named("one broken client")}.run(t, func(_ *testing.T, s *simulation) {
			s.expect(time.Hour, promoted, "no worse than v1")
		})
	}
}

func TestFewClientsLoseTheirSessions(t *testing.T) {
	for seed := range uint64(3) {
		scenario{rate: 1, clients: 8, release: named("another session key"), seed: seed, before: time.Minute}.run(t, func(_ *testing.T, s *simulation) {
			s.expect(time.Hour, rolledBack, "redirected for .* after a visitor moved between v1 and v2")
		})
	}
}

func TestOrdinaryWaitingIsQuietAndEstimated(t *testing.T) {
	for _, rate := range []float64{0.2, 10} {
		scenario{rate: rate}.run(t, func(t *testing.T, s *simulation) {
			status := s.expect(2*time.Minute, donav1.RolloutStatus_STATE_PROGRESSING, "no difference so far")
			estimated := time.Now()
			s.expect(time.Hour, promoted, "")
			if left := time.Since(estimated).Seconds(); left > 1.5*float64(status.SecondsLeft) || left < 0.5*float64(status.SecondsLeft) {
				t.Errorf("estimated %d s, took %.0f s", status.SecondsLeft, left)
			}
			if holds, draws := s.count(rollout.Held), s.count("redraw"); holds+draws > 0 {
				t.Errorf("a healthy rollout had %d holds and %d new draws", holds, draws)
			}
		})
	}
}

func TestWithoutTraffic(t *testing.T) {
	scenario{}.run(t, func(t *testing.T, s *simulation) {
		time.Sleep(15 * time.Minute)
		if status := s.expect(0, holding, "no caller reports requests.*no_traffic"); status.Alarm == "" || status.StepPercent != 5 {
			t.Errorf("want an alarm at 5%%, got %v", status)
		}
		s.expect(time.Hour, promoted, "no worse than v1")
	})
	scenario{}.run(t, func(t *testing.T, s *simulation) {
		for range 3 { // no step before the last advances without a request
			time.Sleep(time.Minute)
			_, err := s.rollouts.Control(t.Context(), "test", &donav1.ControlRolloutRequest{Service: web, Action: donav1.ControlRolloutRequest_ACTION_PROMOTE_STEP})
			must(t, err)
		}
		time.Sleep(time.Minute)
		s.expect(0, promoted, "too little evidence.*unverified")
	})
	scenario{settings: func(r *donav1.StartRolloutRequest) { r.NoTraffic = true }}.run(t, func(_ *testing.T, s *simulation) {
		time.Sleep(130 * time.Second)
		s.expect(0, promoted, "health checks alone.*unverified")
	})
}

func TestSharedOutageHolds(t *testing.T) {
	for _, percent := range []uint32{5, 50, 100} {
		scenario{rate: 5}.run(t, func(_ *testing.T, s *simulation) {
			for s.replay(time.Second).StepPercent < percent {
				continue
			}
			s.release.respond = func(x *exchange) { x.status = 500 }
			s.expect(3*time.Minute, holding, "shared outage")
			s.release.respond = nil
			s.expect(time.Hour, promoted, "")
		})
	}
}

func TestHealthChecksFail(t *testing.T) {
	for _, shared := range []bool{true, false} {
		scenario{}.run(t, func(_ *testing.T, s *simulation) {
			s.replay(10 * time.Second)
			s.setHealthy(stable, !shared)
			for range 3 {
				s.replay(20 * time.Second)
				s.setHealthy(canary, false)
				s.replay(5 * time.Second)
				s.setHealthy(canary, true)
			}
			if s.setHealthy(stable, true); shared {
				s.expect(time.Hour, promoted, "no worse than v1")
			} else {
				s.expect(0, rolledBack, "^crashes of v2")
			}
		})
	}
}

func TestStableStatusDuringTheLastStep(t *testing.T) {
	scenario{settings: func(r *donav1.StartRolloutRequest) { r.Schedule = r.Schedule[3:] }}.run(t, func(t *testing.T, s *simulation) {
		s.replay(5 * time.Second)
		must(t, s.store.View(t.Context(), func(tx store.ReadTx) error {
			status, err := s.rollouts.VariantStatus(tx, web, stable)
			if !strings.Contains(status.GetReason(), "the canary has all traffic") {
				t.Errorf("got %v", status)
			}
			return err
		}))
	})
}

func TestFaultOnlyUnderFullLoad(t *testing.T) {
	scenario{}.run(t, func(_ *testing.T, s *simulation) {
		s.release.respond = onCanary(func(x *exchange) { x.failIf(s.latest().NextPercent == 100 && x.dice < 0.5) })
		s.expect(time.Hour, rolledBack, "3 times with all traffic")
	})
}

func TestFaultAfterManyGoodRequests(t *testing.T) {
	slowSteps := func(r *donav1.StartRolloutRequest) { r.Schedule, r.StepSeconds = r.Schedule[2:], 3600 }
	scenario{clients: 50, settings: slowSteps, release: named("both fail 8%")}.run(t, func(_ *testing.T, s *simulation) {
		s.expect(10*time.Minute, donav1.RolloutStatus_STATE_PROGRESSING, "")
		s.release.respond = func(x *exchange) { x.failIf(x.dice < 0.08 || x.canary) }
		s.expect(90*time.Second, rolledBack, "failed")
	})
}

func TestOwnSettings(t *testing.T) {
	type settings = donav1.StartRolloutRequest
	oneStep := func(r *settings) { r.Schedule = r.Schedule[3:] }
	for _, c := range []struct {
		name, release string
		settings      func(*settings)
		within        time.Duration
		state         donav1.RolloutStatus_State
		reason        string
	}{
		{"short steps", "identical", func(r *settings) { r.StepSeconds = 5 }, 30 * time.Second, promoted, "no worse"},
		{"one step", "identical", oneStep, 35 * time.Second, promoted, "no requests were compared"},
		{"one step, broken", "always 404", oneStep, time.Minute, rolledBack, "returned 404"},
		{"error limit tolerates", "fails 3%", func(r *settings) { r.MaxErrorPercent = 15 }, time.Hour, promoted, "not compared: failure"},
		{"error limit applies", "both fail 8%", func(r *settings) { r.MaxErrorPercent = 1 }, time.Hour, rolledBack, "^built-in gate: "},
		{"latency limit", "identical", func(r *settings) { r.MaxLatencyMs = 10 }, time.Hour, rolledBack, "^built-in latency"},
		{"minimum per step", "identical", func(r *settings) { r.MinRequests = 500 }, time.Minute, holding, "^step 1 .*need 500"},
		{"success status", "one path is 404", func(r *settings) { r.SuccessStatuses = []string{"404"} }, time.Hour, promoted, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			scenario{release: named(c.release), settings: c.settings}.run(t, func(_ *testing.T, s *simulation) { s.expect(c.within, c.state, c.reason) })
		})
	}
}

func TestCallersWithoutSamples(t *testing.T) {
	released := func(c *donav1.CallOutcome) { c.Sample, c.Sampling = nil, false }
	xds := func(c *donav1.CallOutcome) {
		released(c)
		c.LoadReport, c.Code, c.LatencyUs = true, "", 0
	}
	for _, c := range []struct {
		reports func(*donav1.CallOutcome)
		release string
		state   donav1.RolloutStatus_State
		reason  string
	}{
		{released, "identical", promoted, "not measured: clients, routes and empty responses"},
		{released, "always 401", rolledBack, `returned 401 for \d+ of \d+ requests`},
		{xds, "both fail 8%", promoted, "not measured: latency, clients"},
		{xds, "fails 20%", rolledBack, "failed for"},
	} {
		scenario{release: named(c.release), reports: c.reports}.run(t, func(_ *testing.T, s *simulation) { s.expect(time.Hour, c.state, c.reason) })
	}
}

func (s *simulation) accept(variant string, differences ...string) error {
	_, err := s.rollouts.Control(s.t.Context(), "test", &donav1.ControlRolloutRequest{
		Service: web, Action: donav1.ControlRolloutRequest_ACTION_ACCEPT_DIFFERENCE, Variant: variant, Differences: differences,
	})
	return err
}

func TestAcceptedDifference(t *testing.T) {
	scenario{release: named("one path is 404")}.run(t, func(t *testing.T, s *simulation) {
		if err := s.accept(canary); !refusal.Is(err, refusal.Precondition) {
			t.Errorf("accepting nothing: %v", err)
		}
		if err := s.accept(canary, "404"); !refusal.Is(err, refusal.Invalid) {
			t.Errorf("accepting an unknown symptom: %v", err)
		}
		must(t, s.accept("v3", "not-found")) // of another release
		if status := s.expect(time.Hour, rolledBack, "GET /cart"); status.Difference != "not-found:GET /cart" {
			t.Fatalf("difference %q", status.Difference)
		}
		must(t, s.accept(""))

		s.start() // fails while the variant is quarantined
		s.release.respond = onCanary(func(x *exchange) {
			if x.minor || x.path == "/search" {
				x.status = 404
			}
		})
		s.expect(time.Hour, rolledBack, "GET /search")
		must(t, s.accept(canary))
		s.start()
		s.expect(time.Hour, promoted, "not compared: not-found:GET /cart, not-found:GET /search")

		must(t, s.store.View(t.Context(), func(tx store.ReadTx) error {
			record, err := tx.Get("svc/web/accepted")
			if strings.Contains(string(record.Value), "/cart") || !strings.Contains(string(record.Value), "v3") {
				t.Errorf("the promotion must forget only its own differences: %q", record.Value)
			}
			return err
		}))
	})
}

func TestAcceptDuringRollout(t *testing.T) {
	scenario{release: named("10 times slower")}.run(t, func(t *testing.T, s *simulation) {
		s.expect(50*time.Second, donav1.RolloutStatus_STATE_PROGRESSING, "possible difference")
		must(t, s.accept("", "slow"))
		s.expect(time.Hour, promoted, "not compared: slow")
	})
}

func TestCorruptEvidenceIsGatheredAgain(t *testing.T) {
	scenario{}.run(t, func(t *testing.T, s *simulation) {
		id := s.replay(150 * time.Second).Id
		must(t, s.store.Update(t.Context(), store.Soft, func(tx store.Tx) error { return tx.Put("comparison/web/"+id, []byte("garbage")) }))
		s.expect(90*time.Second, donav1.RolloutStatus_STATE_PROGRESSING, "^step 3 ")
		s.expect(time.Hour, promoted, "no worse than v1")
		if c := s.detail().Comparison; c.All.Canary.Requests < 700 || len(c.Routes) == 0 {
			t.Errorf("the report lacks evidence: %v", c)
		}
	})
}
