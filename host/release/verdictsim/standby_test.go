package verdictsim

import (
	"cmp"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func withStandby(r *donav1.StartRolloutRequest) { r.StandbySeconds = new(uint32(600)) }

func (s *simulation) standbyStops() (stop bool) {
	must(s.t, s.store.View(s.t.Context(), func(tx store.ReadTx) error {
		status, err := s.rollouts.VariantStatus(tx, web, stable)
		stop = status.GetStop()
		return err
	}))
	return stop
}

func TestFailuresAfterThePromotion(t *testing.T) {
	total := onCanary(func(x *exchange) { x.failIf(true) })
	for name, c := range map[string]struct {
		scenario
		respond  func(*exchange)
		accepted string
		rollback time.Duration // at most; 0 = never
		noTrial  bool
	}{
		"every request":                 {respond: total, rollback: time.Minute},
		"without cookies":               {scenario: scenario{notSticky: true}, respond: total, rollback: time.Minute},
		"a quiet site":                  {scenario: scenario{rate: 0.1}, respond: total, rollback: time.Hour},
		"a third":                       {respond: onCanary(func(x *exchange) { x.failIf(x.dice < 0.33) }), rollback: 10 * time.Minute},
		"a shared outage":               {respond: func(x *exchange) { x.failIf(true) }},
		"a partial one":                 {respond: func(x *exchange) { x.failIf(x.dice < 0.4) }},
		"only the standby recovers":     {respond: func(x *exchange) { x.failIf(x.canary || x.elapsed < 10*time.Minute) }, rollback: 14 * time.Minute},
		"the standby has no such pages": {respond: func(x *exchange) { x.status = 404; total(x) }},
		"a migration":                   {respond: total, accepted: comparison.Migration, noTrial: true},
		"another gate":                  {scenario: scenario{gate: "sequential"}, respond: total, noTrial: true},
	} {
		t.Run(name, func(t *testing.T) {
			c.settings = withStandby
			c.run(t, func(t *testing.T, s *simulation) {
				if c.accepted != "" {
					must(t, s.accept(canary, c.accepted))
				}
				s.expect(2*time.Hour, promoted, "")
				time.Sleep(time.Second)
				clear(s.cookies) // an open page stays with its variant, with or without a trial
				var tried atomic.Int32
				s.release.respond = func(x *exchange) {
					if !x.canary && s.latest().Event == rollout.Promote {
						if tried.Add(1); x.method != http.MethodGet && x.method != http.MethodHead {
							t.Errorf("the standby got a %s", x.method)
						}
					}
					c.respond(x)
				}
				begin := time.Now()
				status := s.replayWhile(cmp.Or(c.rollback, 12*time.Minute), func() bool { return s.latest().Event == rollout.Promote })
				t.Logf("%s after %s and %d requests to the standby: %s", status.State, time.Since(begin), tried.Load(), status.Reason)
				if (status.State == rolledBack) != (c.rollback > 0) || (tried.Load() == 0) != c.noTrial || s.standbyStops() {
					t.Fatal("wrong result")
				}
				if c.rollback > 0 {
					return
				}
				if alarms := s.rollouts.Alarms(); len(alarms) == 0 || len(alarms) > 3 {
					t.Errorf("got the alarms %q", alarms)
				}
				s.release.respond, s.rate = nil, 1
				s.replayWhile(12*time.Minute, func() bool { return true })
				if alarms := s.rollouts.Alarms(); len(alarms) > 0 || !s.standbyStops() {
					t.Errorf("the standby is kept after the recovery; alarms: %q", alarms)
				}
			})
		})
	}
}

func TestFaultOutlastsAnHourWithoutVisitors(t *testing.T) {
	for name, c := range map[string]struct {
		later func(*exchange)
		want  donav1.RolloutStatus_State
	}{
		"only the new version still fails": {onCanary(func(x *exchange) { x.failIf(true) }), rolledBack},
		"both still fail":                  {func(x *exchange) { x.failIf(true) }, promoted},
		"both have recovered":              {nil, promoted},
	} {
		t.Run(name, func(t *testing.T) {
			scenario{settings: withStandby, rate: 1, clients: 40}.run(t, func(t *testing.T, s *simulation) {
				s.expect(time.Hour, promoted, "")
				s.release.respond = func(x *exchange) { x.failIf(true) }
				s.replayWhile(time.Minute, always)
				time.Sleep(time.Hour)
				if s.testRuns() || s.standbyStops() {
					t.Fatal("want a standby, and no test")
				}
				s.release.respond = c.later
				if status := s.replayWhile(8*time.Minute, s.promotionStands); status.State != c.want {
					t.Errorf("got %s, want %s: %s", status.State, c.want, status.Reason)
				}
			})
		})
	}
}

func (s *simulation) snapshot() (config *donav1.ConfigSnapshot) {
	must(s.t, s.store.View(s.t.Context(), func(tx store.ReadTx) error {
		built, err := s.plane.Build(tx, web, nil)
		if err == nil {
			config = built.Config
		}
		return err
	}))
	return config
}

func (s *simulation) testRuns() bool { return len(s.snapshot().GetRouteWatch().GetTests()) > 0 }

func TestGoodReleasesRetireTheirStandby(t *testing.T) {
	for _, name := range []string{"identical", "both fail 8%", "one broken client"} {
		t.Run(name, func(t *testing.T) {
			scenario{release: named(name), settings: withStandby}.run(t, func(t *testing.T, s *simulation) {
				s.expect(time.Hour, promoted, "")
				s.replayWhile(11*time.Minute, func() bool { return len(s.rollouts.Alarms()) == 0 })
				if !s.standbyStops() {
					t.Errorf("the standby is kept; alarms: %q", s.rollouts.Alarms())
				}
			})
		})
	}
}

func TestCallersAvoidACanaryThatNoHostWatches(t *testing.T) {
	scenario{release: release{respond: onCanary(func(x *exchange) { x.failIf(true) })}, notSticky: true}.run(t, func(t *testing.T, s *simulation) {
		setReporter := func(name string) {
			must(t, s.plane.SetPolicy(t.Context(), "test", &donav1.SetServicePolicyRequest{Service: web, Reporters: []string{name}}, nil, nil))
		}
		setReporter("mistyped")
		if status := s.replay(5 * time.Minute); status.State == rolledBack || s.canaryRequests > 60 {
			t.Errorf("the canary is %s after %d requests", status.State, s.canaryRequests)
		}
		setReporter("proxy")
		s.expect(5*time.Minute, rolledBack, "")
	})
}

// A deployment may start another build under the standby's name.
func TestTrialEndsWhenItsStandbyIsReused(t *testing.T) {
	scenario{settings: withStandby, notSticky: true}.run(t, func(t *testing.T, s *simulation) {
		s.expect(time.Hour, promoted, "")
		var tried atomic.Int32
		s.release.respond = func(x *exchange) {
			if x.failIf(true); !x.canary {
				tried.Add(1)
			}
		}
		s.replayWhile(time.Minute, func() bool { return true })
		must(t, s.store.Update(t.Context(), store.Hard, func(tx store.Tx) error { return s.rollouts.Expect(tx, web, stable) }))
		time.Sleep(time.Second)
		before := tried.Swap(0)
		if s.replayWhile(time.Minute, func() bool { return true }); before == 0 || tried.Load() > 0 {
			t.Errorf("the standby got %d requests, and then %d", before, tried.Load())
		}
	})
}

func TestFailingCanaryBesideAnUnhealthyStableThatServes(t *testing.T) {
	for name, shared := range map[string]bool{"only the canary fails": false, "both fail": true} {
		t.Run(name, func(t *testing.T) {
			scenario{notSticky: true}.run(t, func(t *testing.T, s *simulation) {
				s.setHealthy(stable, false)
				s.replay(35 * time.Second)
				s.release.respond = func(x *exchange) { x.failIf(x.canary || shared) }
				if status := s.replay(3 * time.Minute); strings.Contains(status.Alarm, "deferred") == shared {
					t.Errorf("got %s: %s", status.State, status.Reason)
				}
			})
		})
	}
}

func TestFixForAStableThatHangs(t *testing.T) {
	scenario{notSticky: true, patience: 5 * time.Second, release: release{respond: func(x *exchange) {
		if !x.canary {
			x.latency = time.Hour
		}
	}}}.run(t, func(t *testing.T, s *simulation) { s.expect(4*time.Minute, promoted, "") })
}
