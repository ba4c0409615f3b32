package verdictsim

import (
	"context"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/host/release/summary"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

const (
	goBack         = donav1.ReleaseSummary_Action_KIND_GO_BACK
	goBackAndStart = donav1.ReleaseSummary_Action_KIND_GO_BACK_AND_START
	acceptIt       = donav1.ReleaseSummary_Action_KIND_ACCEPT
)

// requestsOfActions is what the protocol documents for each kind.
var requestsOfActions = map[donav1.ReleaseSummary_Action_Kind]donav1.ControlRolloutRequest_Action{
	goBack:         donav1.ControlRolloutRequest_ACTION_ROLLBACK_TO,
	goBackAndStart: donav1.ControlRolloutRequest_ACTION_ROLLBACK_TO,
	acceptIt:       donav1.ControlRolloutRequest_ACTION_ACCEPT_DIFFERENCE,

	donav1.ReleaseSummary_Action_KIND_APPROVE:   donav1.ControlRolloutRequest_ACTION_APPROVE,
	donav1.ReleaseSummary_Action_KIND_RESUME:    donav1.ControlRolloutRequest_ACTION_RESUME,
	donav1.ReleaseSummary_Action_KIND_ABORT:     donav1.ControlRolloutRequest_ACTION_ABORT,
	donav1.ReleaseSummary_Action_KIND_TRY_AGAIN: donav1.ControlRolloutRequest_ACTION_LIFT_QUARANTINE,
}

// take carries out an action that the summary offers, and waits three seconds.
func (s *simulation) take(kind donav1.ReleaseSummary_Action_Kind, command string) {
	s.t.Helper()
	offered := s.summary()
	at := slices.IndexFunc(offered.Actions, func(a *donav1.ReleaseSummary_Action) bool { return a.Kind == kind })
	if at < 0 || strings.TrimSuffix(offered.Actions[at].Command, " --rollout "+s.detail().Status.Id) != command {
		s.t.Fatalf("the summary does not offer %s: %v", command, offered)
	}
	a := offered.Actions[at]
	request := &donav1.ControlRolloutRequest{Service: web, Action: requestsOfActions[kind], Variant: a.Variant, Differences: a.Differences, RolloutId: s.detail().Status.Id}
	_, err := s.rollouts.Control(s.t.Context(), "test", request)
	must(s.t, err)
	time.Sleep(3 * time.Second)
}

// awaitSummary sends traffic until the summary begins with a pattern, as in "warning: GET / fails".
func (s *simulation) awaitSummary(limit time.Duration, pattern string) *donav1.ReleaseSummary {
	s.t.Helper()
	wanted := regexp.MustCompile("^" + pattern)
	matches := func() bool {
		current := s.summary()
		if n := summary.Words(current); n > summary.MaxWords {
			s.t.Errorf("the summary has %d words: %v", n, current)
		}
		return wanted.MatchString(strings.ToLower(strings.TrimPrefix(current.Level.String(), "LEVEL_")) + ": " + current.Headline)
	}
	s.sendTraffic(limit, func() bool { return !matches() })
	if !matches() {
		s.t.Fatalf("the summary is %v\nwant %s", s.summary(), pattern)
	}
	return s.summary()
}

func (s *simulation) expectNotified(outline string) notifications {
	s.t.Helper()
	all := s.notifications()
	if !regexp.MustCompile("^" + outline + "$").MatchString(all.outline()) {
		s.t.Fatalf("got the notifications %q\nwant %s", all, outline)
	}
	return all
}

func (s *simulation) expectServing(variant string) {
	s.t.Helper()
	if _, got := s.request(0, "/"); got != variant {
		s.t.Fatalf("%s serves, want %s: %v", got, variant, s.summary())
	}
}

// teamSite has four users who save. Its rollout has begun.
func teamSite(t *testing.T, settings func(*donav1.StartRolloutRequest), test func(*testing.T, *simulation)) {
	c := smallSite(team(4, 4, func(*exchange) {}), 1)
	c.settings, c.rate, c.before = settings, 0.5, 3*time.Minute
	c.run(t, test)
}

func (s *simulation) breakSaves(variant string) {
	s.release.respond = func(x *exchange) { x.failIf(x.path == savePath && x.variant == variant) }
}

const savesFail = `warning: POST /api/posts/\* fails on `

func TestPromotionSaysWhatWasComparedAndWhatWasNot(t *testing.T) {
	teamSite(t, withBake, func(t *testing.T, s *simulation) {
		s.awaitPromotion(canary)
		promotion := s.expectNotified("rollout.promote ok")[0].String()
		for _, part := range []string{"v2 is live, after 2 min", "before the first visitor, then no requests", "Watching POST /api/posts/* and", "v1 stays ready"} {
			if !strings.Contains(promotion, part) {
				t.Errorf("%q lacks %q", promotion, part)
			}
		}
		s.setHealthy(canary, false)
		s.awaitSummary(0, "warning: v2 has no healthy instance")
		s.setHealthy(stable, false)
		s.awaitSummary(0, "failed: v2 has no healthy instance")
	})
}

func TestBrokenSaveIsOneIncident(t *testing.T) {
	withOutput(t, withBake, func(t *testing.T, s *simulation) {
		s.awaitPromotion(canary)
		s.breakSaves(canary)
		s.print(canary, 2, 1, 2)
		warning := s.awaitSummary(10*time.Minute, savesFail+`v2 for \d users`)
		if len(warning.Evidence) != 2 || !strings.Contains(warning.Evidence[1].Text, "KeyError") || !warning.NeedsAttention {
			t.Errorf("the warning is %v", warning)
		}
		s.sendTraffic(10*time.Minute, func() bool {
			if alarms := s.rollouts.Alarms(); len(alarms) > 1 {
				t.Errorf("the alarms are %q", alarms)
			}
			return s.promotionStands()
		})
		s.sendTraffic(5*time.Minute, always)
		all := s.expectNotified("rollout.promote ok, alarm.raised warning, rollout.rollback failed, alarm.resolved failed")
		if raised := all[1]; !regexp.MustCompile(`^web: rollout alarm raised: POST /api/posts/\* fails on v2 for \d users$`).MatchString(raised.Summary) ||
			!strings.Contains(raised.Reason, "keeps failing on v2") || raised.AlarmID != all[3].AlarmID {
			t.Errorf("got %#v", raised)
		}
		s.awaitSummary(0, `failed: v2 was rolled back, because POST /api/posts/\* failed`)
	})
}

func TestSharedFaultAdvisesNoRollback(t *testing.T) {
	for name, c := range map[string]struct {
		fails func(*exchange) bool
		level string
	}{
		"one route":         {func(x *exchange) bool { return x.path == savePath }, "notice"},
		"the whole service": {func(*exchange) bool { return true }, "failed"},
	} {
		t.Run(name, func(t *testing.T) {
			teamSite(t, withBake, func(t *testing.T, s *simulation) {
				s.awaitPromotion(canary)
				s.release.respond = func(x *exchange) { x.failIf(c.fails(x)) }
				s.sendTraffic(4*time.Minute, always)
				shared := s.awaitSummary(0, c.level+": .* on both versions")
				onlyReport := len(shared.Actions) == 1 && shared.Actions[0].Kind == donav1.ReleaseSummary_Action_KIND_REPORT
				if !onlyReport || strings.Contains(strings.Join(shared.Details, ""), "dona rollout rollback") {
					t.Errorf("got %v", shared)
				}
				s.release.respond = nil
				s.sendTraffic(8*time.Minute, always)
				s.expectNotified("rollout.promote ok, alarm.raised " + c.level + ", alarm.resolved (ok|notice)")
			})
		})
	}
}

func TestIncidentEndsWithItsFailures(t *testing.T) {
	teamSite(t, withBake, func(t *testing.T, s *simulation) {
		s.awaitPromotion(canary)
		s.release.respond = func(x *exchange) { // a record that three users have open is deleted
			if x.path == "/board" && x.variant == canary {
				x.status = http.StatusNotFound
			}
		}
		s.awaitSummary(10*time.Minute, "warning: GET /board is not found on v2")
		time.Sleep(7 * time.Minute)
		s.expectNotified("rollout.promote ok, alarm.raised warning, alarm.resolved notice")
		ended := s.awaitSummary(0, "notice: GET /board was not found on v2 until")
		if !strings.Contains(ended.Now, "No such request has come since") || len(s.rollouts.Alarms()) > 0 {
			t.Errorf("got %v, and the alarms %q", ended, s.rollouts.Alarms())
		}
		s.take(goBack, "dona rollout rollback web --to v1")
		s.expectServing(stable)
	})
}

func TestLongerPollsAreANotice(t *testing.T) {
	var wait atomic.Int64
	wait.Store(int64(2 * time.Second))
	c := smallSite(team(4, 0, func(x *exchange) {
		if x.path == "/board" {
			x.latency = time.Duration(wait.Load())
		}
	}), 1)
	c.settings, c.rate, c.before = withBake, 0.5, 10*time.Minute
	c.run(t, func(_ *testing.T, s *simulation) {
		s.awaitPromotion(canary)
		wait.Store(int64(15 * time.Second))
		s.sendTraffic(5*time.Minute, always)
		s.awaitSummary(0, "notice: GET /board is slow on v2")
		s.expectNotified("rollout.promote ok, alarm.raised notice")
	})
}

func TestUncaughtErrorIsAnnouncedOnce(t *testing.T) {
	withOutput(t, withBake, func(t *testing.T, s *simulation) {
		s.awaitPromotion(canary)
		for count := range uint32(3) {
			s.print(canary, 2, count+1, 2)
			time.Sleep(10 * time.Minute)
		}
		announced := s.expectNotified("rollout.promote ok, alarm.raised notice, alarm.resolved notice")[1].String()
		if !strings.Contains(announced, "KeyError at views.py:2") || strings.Contains(announced, "rollback") {
			t.Errorf("got %s", announced)
		}
		s.take(acceptIt, "dona rollout accept web --variant v2 --difference uncaught:00000002")
		s.awaitSummary(0, "ok: v2 is live")
	})
}

func TestActionsOfAWarningWorkInEveryPhase(t *testing.T) {
	type phase struct {
		settings      func(*donav1.StartRolloutRequest)
		enter         func(*simulation)
		broken, other string
	}
	promote := func(s *simulation) { s.replay(time.Hour) }
	for name, p := range map[string]phase{
		"steps": {func(r *donav1.StartRolloutRequest) {
			r.Schedule = []*donav1.RolloutStep{{BasisPoints: 9000, Seconds: 600}, {BasisPoints: 10000, Seconds: 60}}
		}, func(*simulation) {}, canary, stable},
		"standby": {withStandby, promote, canary, stable},
		"bake":    {withBake, promote, canary, stable},
		"two quick releases": {withBake, func(s *simulation) {
			s.awaitPromotion(canary)
			s.releaseNext("v3")
		}, "v3", canary},
		"after a rollback": {withBake, func(s *simulation) {
			s.awaitPromotion(canary)
			s.release.respond = breaks("/board", 500, new(atomic.Int64))
			s.expectReturn(20*time.Minute, canary, "GET /board failed")
		}, stable, canary},
	} {
		warned := func(test func(*simulation)) func(*testing.T) {
			return func(t *testing.T) {
				teamSite(t, p.settings, func(_ *testing.T, s *simulation) {
					p.enter(s)
					s.breakSaves(p.broken)
					s.awaitSummary(10*time.Minute, savesFail+p.broken)
					test(s)
				})
			}
		}
		t.Run(name+"/go back", warned(func(s *simulation) {
			s.take(goBack, "dona rollout rollback web --to "+p.other)
			s.expectServing(p.other)
			s.awaitSummary(0, "failed: ")
		}))
		t.Run(name+"/accept", warned(func(s *simulation) {
			s.take(acceptIt, "dona rollout accept web --variant "+p.broken+" --difference 'failure:POST /api/posts/*'")
			if after := s.summary(); after.Level == donav1.ReleaseSummary_LEVEL_WARNING || len(s.rollouts.Alarms()) > 0 {
				s.t.Errorf("got %v, and the alarms %q", after, s.rollouts.Alarms())
			}
		}))
	}
}

func TestStoppedPredecessorMustBeStarted(t *testing.T) {
	teamSite(t, withBake, func(t *testing.T, s *simulation) {
		s.awaitPromotion(canary)
		s.setHealthy(stable, false)
		s.breakSaves(canary)
		if warning := s.awaitSummary(10*time.Minute, savesFail+canary); warning.StoppedPredecessor != stable {
			t.Errorf("got %v", warning)
		}
		s.take(goBackAndStart, "dona rollout rollback web --to v1")
		s.awaitSummary(0, "failed: v2 should be rolled back, but v1 cannot serve")
		time.Sleep(time.Minute)
		s.setHealthy(stable, true)
		time.Sleep(3 * time.Second)
		s.expectServing(stable)
		if all := s.notifications(); strings.Contains(all.outline(), "alarm.raised failed") {
			t.Errorf("an alarm repeats the hold: %q", all)
		}
		if done := s.awaitSummary(0, "failed: v2 was rolled back on request"); done.NeedsAttention {
			t.Error("an operator's own rollback needs attention")
		}
	})
}

func TestAcceptingARollbackReleasesTheVersionAgain(t *testing.T) {
	teamSite(t, withBake, func(t *testing.T, s *simulation) {
		s.awaitPromotion(canary)
		s.release.respond = breaks("/board", 404, new(atomic.Int64))
		s.awaitSummary(20*time.Minute, "failed: v2 was rolled back, because GET /board was not found")
		s.take(acceptIt, "dona rollout accept web --variant v2 --difference 'not-found:GET /board'")
		if status := s.variant(canary); status.State != donav1.VariantStatus_STATE_ROLLING_OUT {
			t.Errorf("v2 is %s: %s", status.State, status.Reason)
		}
	})
}

func TestActionsOfAWaitingRollout(t *testing.T) {
	withApproval := func(r *donav1.StartRolloutRequest) {
		r.Schedule = []*donav1.RolloutStep{{BasisPoints: 5000, Seconds: 60, Approval: true}, {BasisPoints: 10000, Seconds: 60}}
	}
	scenario{settings: withApproval}.run(t, func(t *testing.T, s *simulation) {
		s.awaitSummary(20*time.Minute, "notice: v2 has passed this step, and needs your approval")
		s.take(donav1.ReleaseSummary_Action_KIND_APPROVE, "dona rollout approve web")
		s.sendTraffic(5*time.Second, always)
		if stage := s.awaitSummary(0, "ok: ").Stage; stage != "step 2 of 2, at 100%" {
			t.Errorf("the stage is %q", stage)
		}
		pause := &donav1.ControlRolloutRequest{Service: web, Action: donav1.ControlRolloutRequest_ACTION_PAUSE, RolloutId: "r0"}
		if _, err := s.rollouts.Control(t.Context(), "test", pause); !refusal.Is(err, refusal.Precondition) {
			t.Errorf("a request for another rollout: %v", err)
		}
		pause.RolloutId = ""
		for _, next := range []struct {
			kind            donav1.ReleaseSummary_Action_Kind
			command, result string
		}{
			{donav1.ReleaseSummary_Action_KIND_RESUME, "dona rollout resume web", "ok: v2 is being released"},
			{donav1.ReleaseSummary_Action_KIND_ABORT, "dona rollout abort web", "notice: the release of v2 was cancelled"},
		} {
			_, err := s.rollouts.Control(t.Context(), "test", pause)
			must(t, err)
			s.take(next.kind, next.command)
			s.awaitSummary(0, next.result)
		}
	})
}

// silentCheck is an analyzer whose plugin orders never has a verdict.
type silentCheck struct{ analyzer }

func (c silentCheck) Evaluate(ctx context.Context, provider string, req *pluginv1.EvaluateRequest) (rollout.Measurement, error) {
	if provider != "orders" {
		return c.analyzer.Evaluate(ctx, provider, req)
	}
	return rollout.Measurement{Verdict: rollout.Missing, Detail: "the query returned no series"}, nil
}

func TestCheckWithoutVerdictIsNamed(t *testing.T) {
	c := scenario{rate: 2, plugins: func(a analyzer) rollout.Analyzer { return silentCheck{a} }}
	c.settings = func(r *donav1.StartRolloutRequest) {
		r.Analysis = append(r.Analysis, &donav1.AnalysisQuery{Name: "orders", Provider: "orders", NoMaxValue: true})
	}
	c.run(t, func(t *testing.T, s *simulation) {
		s.awaitSummary(5*time.Minute, `warning: v2 is on hold, because the check "orders" has no result`)
		s.awaitSummary(15*time.Minute, "warning: the release of v2 is stuck")
		time.Sleep(5 * time.Second)
		for _, n := range s.expectNotified("rollout.hold warning, alarm.raised warning") {
			if !strings.Contains(n.String(), "{orders the query returned no series") {
				t.Errorf("got %s", n)
			}
		}
		s.take(donav1.ReleaseSummary_Action_KIND_ABORT, "dona rollout abort web")
		s.expectServing(stable)
	})
}

func TestBriefSuspicionIsANotice(t *testing.T) {
	teamSite(t, withBake, func(t *testing.T, s *simulation) {
		s.awaitPromotion(canary)
		save := func(status int) {
			for client := range 4 {
				s.send(s.proxies[0], &exchange{request: request{client: client, method: http.MethodPost, path: savePath, status: status, bytes: 2000}})
			}
			time.Sleep(3 * time.Second)
		}
		save(http.StatusInternalServerError)
		s.awaitSummary(0, savesFail)
		for range 3 {
			save(http.StatusOK)
		}
		time.Sleep(3 * time.Minute)
		if brief := s.expectNotified("rollout.promote ok, alarm.raised notice, alarm.resolved ok")[1]; len(brief.Release.Actions) > 0 {
			t.Errorf("got %s", brief)
		}
	})
}
