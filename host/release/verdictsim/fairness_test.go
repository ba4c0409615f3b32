package verdictsim

import (
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/release/rollout"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestRetriesThatWorkAnywhereCauseNoRollback(t *testing.T) {
	baking(t, func(t *testing.T, s *simulation, users int) {
		var attempts atomic.Int64 // at the current message, on both versions
		rejections := int64(1 + s.seed/2%2)
		path := []string{"/board", savePath}[s.seed%2]
		s.release.respond = func(x *exchange) { x.failIf(attempts.Add(1) <= rejections) }
		for range 80 {
			client := s.random.IntN(users)
			attempts.Store(0)
			for status := 0; status != http.StatusOK; {
				status, _ = s.request(client, path)
			}
		}
		s.expect(0, promoted, "")
	})
}

func TestTrafficReturnsIfTheOldVersionRefusesSaves(t *testing.T) {
	baking(t, func(t *testing.T, s *simulation, _ int) {
		s.release.respond = func(x *exchange) {
			x.failIf(x.canary && x.path == "/board")
			if !x.canary && x.path == savePath {
				x.status = http.StatusConflict
			}
		}
		s.expectReturn(20*time.Minute, canary, "GET /board failed")
		s.sendTraffic(30*time.Minute, func() bool { return s.count(rollout.Rollback) < 2 })
		for range 60 { // it stays, although most requests fail on v2 and none does on v1
			s.request(1, "/board")
		}
		if _, variant := s.request(1, savePath); s.count(rollout.Rollback) != 2 || variant != canary {
			t.Errorf("seed %d: %s serves; alarms: %q", s.seed, variant, s.rollouts.Alarms())
		}
	})
}

func TestOneUserRaisesOnlyTheWarningOfItsRoute(t *testing.T) {
	baking(t, func(t *testing.T, s *simulation, users int) {
		s.release.respond = onCanary(func(x *exchange) { x.failIf(x.client == 0) })
		for client := range users {
			s.request(client, "/board")
		}
		for i := range 150 {
			s.request(map[int]int{9: 1, 19: 2}[i%20], savePath) // mostly client 0
			if alarms := strings.Join(s.rollouts.Alarms(), "\n"); strings.Contains(alarms, "is failing requests") {
				t.Fatalf("seed %d: %s", s.seed, alarms)
			}
		}
		s.expectWarning("keeps failing on v2.*users affected: 1;")
	})
}

func TestNoTestIsAnnouncedToCallersWithoutStanding(t *testing.T) {
	c := smallSite(team(4, 4, func(*exchange) {}), 1)
	c.settings, c.rate, c.before = withBake, 0.5, 3*time.Minute
	c.reports = func(call *donav1.CallOutcome) {
		if sample := call.Sample; sample != nil {
			sample.Standing, sample.Network = 0, 0
		}
	}
	c.run(t, func(t *testing.T, s *simulation) {
		s.awaitPromotion(canary)
		s.release.respond = breaks(savePath, 500, new(atomic.Int64))
		s.sendTraffic(5*time.Minute, always)
		alarms := strings.Join(s.rollouts.Alarms(), "\n")
		if !strings.Contains(alarms, "keeps failing on v2") || strings.Contains(alarms, "a test is running") {
			t.Errorf("got %s", alarms)
		}
	})
}

func TestNoTestRunsDuringARepeatedStep(t *testing.T) {
	const users = 12
	c := smallSite(team(users, users, func(*exchange) {}), 1)
	c.rate, c.before, c.rehearse = 2, 30*time.Second, false
	c.settings = func(r *donav1.StartRolloutRequest) { r.Schedule, r.Steps, r.StepSeconds = nil, []uint32{100}, 300 }
	c.run(t, func(t *testing.T, s *simulation) {
		repeats := func() bool { return s.latest().Record.GetControlSplit() }
		s.release.respond = onCanary(func(x *exchange) { x.failIf(x.dice < 0.25) }) // too rarely for a test
		s.sendTraffic(2*time.Minute, func() bool { return !repeats() })
		if !repeats() {
			t.Fatalf("the step is not repeated: %s", s.detail().Status.Reason)
		}
		s.release.respond = onCanary(func(x *exchange) { x.failIf(x.path == savePath) })
		failed := 0
		for client := 0; client < users && repeats(); client++ {
			for range 3 {
				if status, _ := s.request(client, savePath); status != http.StatusOK {
					failed++
				}
				if repeats() && s.testRuns() {
					t.Fatalf("a test runs after %d failures", failed)
				}
			}
		}
		if failed < 9 {
			t.Errorf("only %d saves failed, which would start no test anyway", failed)
		}
	})
}

// A migration breaks a common page of the old version, while the new one cannot save.
func TestNoRollbackToAVersionThatFailsMore(t *testing.T) {
	const users = 20
	c := smallSite(team(users, users, func(*exchange) {}), 1)
	c.rate, c.before, c.rehearse = 2, time.Minute, false
	c.settings = func(r *donav1.StartRolloutRequest) { r.Schedule, r.Steps, r.StepSeconds = nil, []uint32{50, 100}, 120 }
	c.run(t, func(t *testing.T, s *simulation) {
		var repaired atomic.Bool
		s.release.respond = func(x *exchange) {
			lacksColumn := !x.canary && x.path == "/board" && !repaired.Load()
			x.failIf(lacksColumn || x.canary && x.path == savePath)
		}
		paths := []string{"/", "/board", "/", "/board", "/", "/board", "/board", savePath}
		useUntil := func(done func(*donav1.RolloutStatus) bool) {
			for i := 0; i < 600 && !done(s.detail().Status); i++ {
				client, path := s.random.IntN(users), paths[i%len(paths)]
				if status, _ := s.request(client, path); status != http.StatusOK && path == savePath {
					s.request(client, path)
				}
			}
		}
		const held = "v2 is not rolled back, because v1 is worse"
		useUntil(func(st *donav1.RolloutStatus) bool {
			return st.State == rolledBack || strings.Contains(st.Reason, held)
		})
		s.expect(0, holding, held)
		repaired.Store(true)
		useUntil(func(st *donav1.RolloutStatus) bool { return st.State == rolledBack })
		s.expect(0, rolledBack, "POST /api/posts")
	})
}
