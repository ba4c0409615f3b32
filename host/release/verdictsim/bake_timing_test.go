package verdictsim

import (
	"cmp"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

func (s *simulation) rollBack() {
	_, err := s.rollouts.Control(s.t.Context(), "test", &donav1.ControlRolloutRequest{Service: web, Action: donav1.ControlRolloutRequest_ACTION_ROLLBACK})
	must(s.t, err)
	time.Sleep(2 * time.Second)
}

func TestHowABakeEnds(t *testing.T) {
	for name, test := range map[string]func(*simulation){
		"its time is up": func(s *simulation) {
			time.Sleep(bakeTime - 15*time.Minute)
			s.expectRunning(stable, canary)
			time.Sleep(5 * time.Minute)
			s.expectRunning(canary)
		},
		"monitors prove nothing": func(s *simulation) {
			s.release.noCookies = true
			s.sendTraffic(10*time.Minute, always)
			s.expectRunning(stable, canary)
		},
		"an operator sets the weights": func(s *simulation) {
			s.releaseNext("v3")
			weights := &donav1.SetWeightsRequest{Service: web, Shares: []*donav1.VariantShare{{Variant: "v3", BasisPoints: comparison.FullShare}}}
			must(s.t, s.rollouts.SetWeights(s.t.Context(), "test", weights, func(store.ReadTx) error { return nil }))
			time.Sleep(2 * time.Second)
			s.expectRunning("v3")
		},
		"copies do not pile up": func(s *simulation) {
			s.releaseNext("v3")
			s.releaseNext("v4")
			s.expectRunning(stable, "v3", "v4")
		},
		"the fallback does not grow old": func(s *simulation) {
			time.Sleep(bakeTime / 2)
			s.releaseNext("v3")
			time.Sleep(bakeTime / 2)
			s.releaseNext("v4")
			s.expectBake("v1 is the standby") // because no later version has had a visitor
			s.release = team(4, 0, func(*exchange) {})
			s.sendTraffic(10*time.Minute, always)
			s.releaseNext("v5")
			s.expectRunning("v4", "v5")
		},
		"a rollback to an unproven version": func(s *simulation) {
			s.releaseNext("v3")
			s.rollBack()
			s.expectBake("^v2 is baking: .* v1 is the standby")
		},
		"a rollback after that has retired": func(s *simulation) {
			s.releaseNext("v3")
			s.send(s.proxies[0], &exchange{request: request{method: "POST", path: savePath, status: 200, bytes: 2000}})
			time.Sleep(11 * time.Minute)
			s.expectRunning(stable, "v3")
			s.rollBack()
			s.expectReturn(0, "v3", "by an operator")
		},
		"the fallback has stopped": func(s *simulation) {
			s.setHealthy(stable, false)
			s.expectBake("its standby v1 is not running")
			s.releaseNext("v3")
			s.expectBake("v2 is the standby")
		},
	} {
		t.Run(name, func(t *testing.T) {
			atNight(t, team(4, 4, func(*exchange) {}), func(_ *testing.T, s *simulation) { test(s) })
		})
	}
}

func TestBakeWithoutVisitorsLastsForTheStandby(t *testing.T) {
	scenario{trace: steady, rehearse: true, settings: withBake}.run(t, func(_ *testing.T, s *simulation) {
		s.awaitPromotion(canary)
		s.expectRunning(stable, canary)
		time.Sleep(10 * time.Minute)
		s.expectRunning(canary)
	})
}

func TestBakeWaitsOnlyIfTheUserAsks(t *testing.T) {
	for name, c := range map[string]struct {
		rate      float64
		settings  func(*donav1.StartRolloutRequest)
		migration bool
		waits     bool
	}{
		"a quiet site":  {rate: 0.2},
		"a busy site":   {rate: 4},
		"a busier site": {rate: 15},
		"a migration":   {rate: 0.2, migration: true, waits: true},
		"evidence_wait": {rate: 0.2, waits: true, settings: func(r *donav1.StartRolloutRequest) { r.EvidenceWaitSeconds = 300 }},
		"min_requests":  {rate: 0.2, waits: true, settings: func(r *donav1.StartRolloutRequest) { r.MinRequests = 5 }},
	} {
		t.Run(name, func(t *testing.T) {
			site := smallSite(team(500, 0, func(*exchange) {}), 1)
			site.rate, site.before = c.rate, 2*time.Minute
			site.settings = func(r *donav1.StartRolloutRequest) {
				withBake(r)
				if c.settings != nil {
					c.settings(r)
				}
			}
			site.run(t, func(t *testing.T, s *simulation) {
				if c.migration {
					must(t, s.accept(canary, comparison.Migration))
				}
				left := s.replay(time.Minute).SecondsLeft
				estimate := time.Now().Add(time.Duration(left) * time.Second)
				s.expect(time.Hour, promoted, "")
				if took := time.Since(s.started); (took > 4*time.Minute) != c.waits {
					t.Errorf("the promotion took %s", took)
				}
				if off := time.Since(estimate).Abs(); !c.waits && off > 30*time.Second {
					t.Errorf("the estimate of %d s was off by %s", left, off)
				}
			})
		})
	}
}

func TestFirstBakeOfASiteWithVisitors(t *testing.T) {
	site := smallSite(team(4, 4, func(*exchange) {}), 1)
	site.begin = func(s *simulation) {
		s.settings, s.begin = withBake, nil
		must(s.t, s.store.Update(s.t.Context(), store.Hard, func(tx store.Tx) error { return s.plane.PutRolloutTemplate(tx, web, s.spec()) }))
		s.sendTraffic(10*time.Second, always)
		time.Sleep(5 * time.Second)
		s.start()
	}
	site.run(t, func(_ *testing.T, s *simulation) {
		s.awaitPromotion(canary)
		time.Sleep(11 * time.Minute)
		s.expectBake("not known yet; v1 is the standby")
	})
}

func TestRollingUpdateCannotBake(t *testing.T) {
	scenario{rehearse: true}.run(t, func(t *testing.T, s *simulation) {
		s.settings = withBake
		err := s.store.Update(t.Context(), store.Hard, func(tx store.Tx) error {
			synced := &statev1.VariantHistory{Synced: map[string][]byte{"cluster": {1}}}
			return cmp.Or(s.plane.PutVariantHistory(tx, web, synced), s.plane.PutRolloutTemplate(tx, web, s.spec()))
		})
		if !refusal.Is(err, refusal.Invalid) || !strings.Contains(err.Error(), "keeps no standby") {
			t.Errorf("got %v", err)
		}
	})
}
