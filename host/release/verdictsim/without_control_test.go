package verdictsim

import (
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func always() bool { return true }

// untilPaused replays traffic until the rollout takes the canary's share away.
func (s *simulation) untilPaused() {
	s.t.Helper()
	paused := func() bool { return s.latest().Event == rollout.Held && s.latest().NextPercent == 0 }
	status := s.replayWhile(15*time.Minute, func() bool { return !paused() })
	if !paused() {
		s.t.Fatalf("no pause: %s: %s", status.State, status.Reason)
	}
}

func TestFaultOnBothVariants(t *testing.T) {
	deadLinks := scenario{release: named("dead links without cookies"), before: time.Minute, rate: 2}
	t.Run("it is rolled back again, unless it is accepted", func(t *testing.T) {
		deadLinks.run(t, func(t *testing.T, s *simulation) {
			const reason = `^both variants have not-found responses, in \d+ of \d+ recent requests on v2 and \d+ of \d+ on v1, against \d% before the rollout, for example GET /registry/`
			if status := s.expect(time.Hour, rolledBack, reason); status.Difference != "not-found" {
				t.Errorf("difference %q", status.Difference)
			}
			s.settings = func(r *donav1.StartRolloutRequest) { r.Retry = true }
			s.start()
			s.expect(time.Hour, rolledBack, reason)
			must(t, s.accept(""))
			s.start()
			s.expect(time.Hour, promoted, "not compared: not-found")
		})
	})
	t.Run("an operator acts during the pause", func(t *testing.T) {
		deadLinks.run(t, func(t *testing.T, s *simulation) {
			s.untilPaused()
			for _, action := range []donav1.ControlRolloutRequest_Action{donav1.ControlRolloutRequest_ACTION_PAUSE, donav1.ControlRolloutRequest_ACTION_RESUME} {
				_, err := s.rollouts.Control(t.Context(), "test", &donav1.ControlRolloutRequest{Service: web, Action: action})
				must(t, err)
				s.replay(10 * time.Second)
			}
			s.expect(time.Hour, rolledBack, "^both variants")
		})
	})
	t.Run("stable fails during the pause", func(t *testing.T) {
		deadLinks.run(t, func(t *testing.T, s *simulation) {
			s.untilPaused()
			s.setHealthy(stable, false)
			s.replay(3 * time.Second)
			if s.latest().NextPercent == 0 {
				t.Error("the pause continues without stable")
			}
		})
	})
	t.Run("lasting damage holds until it is repaired", func(t *testing.T) {
		damage := release{respond: func(x *exchange) {
			if x.elapsed > 20*time.Second {
				x.status = 404
			}
		}}
		scenario{release: damage, before: time.Minute, rate: 2}.run(t, func(_ *testing.T, s *simulation) {
			s.expect(20*time.Minute, holding, "both variants have not-found responses")
			s.release.respond = nil
			s.expect(time.Hour, promoted, "no worse than v1")
		})
	})
}

func TestNewSymptomKeepsTheStandby(t *testing.T) {
	for name, c := range map[string]struct {
		scenario
		respond func(*exchange)
		alarm   string
	}{
		"404":                 {respond: func(x *exchange) { x.status = 404 }, alarm: "not-found responses in"},
		"404 without cookies": {scenario: scenario{notSticky: true}, respond: func(x *exchange) { x.status = 404 }, alarm: "not-found responses in"},
		"three seconds":       {respond: func(x *exchange) { x.latency += 3 * time.Second }, alarm: "slow responses in"},
	} {
		t.Run(name, func(t *testing.T) {
			c.settings, c.rate = withStandby, 1
			c.run(t, func(t *testing.T, s *simulation) {
				s.expect(time.Hour, promoted, "")
				s.release.respond = onCanary(c.respond)
				status := s.replayWhile(11*time.Minute, always)
				alarms := strings.Join(s.rollouts.Alarms(), "; ")
				if status.State != promoted || s.standbyStops() || !strings.Contains(alarms, c.alarm) {
					t.Fatalf("%s; the standby stops: %t; alarms: %s", status.State, s.standbyStops(), alarms)
				}
				s.release.respond = nil
				s.replayWhile(11*time.Minute, always)
				if alarms := s.rollouts.Alarms(); len(alarms) > 0 || !s.standbyStops() || s.visitorKey() != "" {
					t.Errorf("the watch continues after the recovery; alarms: %q", alarms)
				}
			})
		})
	}
}

func (s *simulation) visitorKey() (key string) {
	must(s.t, s.store.View(s.t.Context(), func(tx store.ReadTx) error {
		w, _, err := s.plane.Weights(tx, web)
		key = w.GetWeights()[0].GetVisitorKey()
		return err
	}))
	return key
}

func TestScannerKeepsNoStandby(t *testing.T) {
	scenario{settings: withStandby, rate: 0.2}.run(t, func(t *testing.T, s *simulation) {
		s.expect(time.Hour, promoted, "")
		s.release = named("an endless scan")
		s.replayWhile(11*time.Minute, func() bool { return len(s.rollouts.Alarms()) == 0 })
		if !s.standbyStops() {
			t.Errorf("the standby is kept; alarms: %q", s.rollouts.Alarms())
		}
	})
}

func TestShortStepsWithoutSamples(t *testing.T) {
	unsampled := func(c *donav1.CallOutcome) { c.Sample, c.Sampling = nil, false }
	short := func(r *donav1.StartRolloutRequest) { r.Schedule, r.Steps, r.StepSeconds = nil, []uint32{25, 100}, 5 }
	everyEighth := release{respond: onCanary(func(x *exchange) { x.failIf(x.dice < 0.125) })}
	for seed := range uint64(5) {
		scenario{release: everyEighth, reports: unsampled, settings: short, seed: seed}.run(t, func(_ *testing.T, s *simulation) {
			s.expect(10*time.Minute, rolledBack, "failed")
		})
	}
	scenario{reports: unsampled, settings: short}.run(t, func(_ *testing.T, s *simulation) { s.expect(2*time.Minute, promoted, "no worse") })
}

func TestLongerStepsWithEvidenceWait(t *testing.T) {
	longer := func(r *donav1.StartRolloutRequest) { r.StepSeconds, r.EvidenceWaitSeconds = 60, 600 }
	flawed := release{respond: onCanary(func(x *exchange) { x.failIf(x.dice < 0.04) })}
	for seed := range uint64(3) {
		scenario{release: flawed, settings: longer, rate: 2, notSticky: true, seed: seed}.run(t, func(_ *testing.T, s *simulation) {
			s.expect(time.Hour, rolledBack, "failed")
		})
	}
}

func TestWarningWithoutStickySessions(t *testing.T) {
	for _, notSticky := range []bool{true, false} {
		pages := release{respond: func(x *exchange) { x.html = x.isPage() }}
		scenario{release: pages, notSticky: notSticky}.run(t, func(t *testing.T, s *simulation) {
			shown := s.replay(40 * time.Second).Warnings
			must(t, s.store.View(t.Context(), func(tx store.ReadTx) error {
				warnings, err := s.rollouts.CheckWarnings(tx, web)
				shown = append(shown, warnings...)
				return err
			}))
			if n := strings.Count(strings.Join(shown, "\n"), "sets no sticky cookie"); (n == 2) != notSticky || len(shown) != n {
				t.Errorf("without sticky sessions: %t; got %q", notSticky, shown)
			}
		})
	}
}
