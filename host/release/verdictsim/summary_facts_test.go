package verdictsim

import (
	"math/rand/v2"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// warnAboutSaves promotes v2, on which saving then fails. Without a bake, that only warns.
func (s *simulation) warnAboutSaves() {
	s.t.Helper()
	s.awaitPromotion(canary)
	s.breakSaves(canary)
	s.awaitSummary(10*time.Minute, savesFail+"v2 for 4 users")
	s.sendTraffic(time.Minute, always)
}

func withAutomaticReleases(r *donav1.StartRolloutRequest) {
	r.Auto, r.StandbySeconds = true, new(uint32(3600))
}

func TestFixLeadsItsSummary(t *testing.T) {
	teamSite(t, withAutomaticReleases, func(t *testing.T, s *simulation) {
		s.warnAboutSaves()
		s.setHealthy("v3", true)
		s.awaitSummary(time.Minute, "warning: .*v3")
		s.sendTraffic(20*time.Minute, func() bool {
			current := s.summary()
			if s.promotionStands() {
				return false
			}
			namesBoth := strings.Contains(current.Headline, "v3") && strings.HasSuffix(current.Headline, "fails on v2 for 4 users")
			namesTheFix := current.Actions[0].Label == "Go back to v1 from v2, and cancel v3"
			if !namesBoth || !current.UsersFailing || !namesTheFix {
				t.Fatalf("during the steps: %v", current)
			}
			return true
		})
		s.sendTraffic(2*time.Minute, always)
		promotion := s.expectNotified("rollout.promote ok, alarm.raised warning, rollout.promote ok, alarm.resolved ok")[2]
		if promotion.Release.Headline != "v3 is live, and replaces v2, on which POST /api/posts/* failed" || strings.Contains(promotion.String(), "rollback") {
			t.Errorf("got %s", promotion)
		}
	})
}

func TestReturnNamesTheReleaseThatItEnds(t *testing.T) {
	teamSite(t, withAutomaticReleases, func(t *testing.T, s *simulation) {
		s.warnAboutSaves()
		s.setHealthy("v3", true)
		s.awaitSummary(time.Minute, "warning: .*v3")
		request := &donav1.ControlRolloutRequest{Service: web, Action: donav1.ControlRolloutRequest_ACTION_ROLLBACK_TO, Variant: stable}
		status, err := s.rollouts.Control(t.Context(), "test", request)
		must(t, err)
		all := s.notifications()
		for _, now := range []string{status.Summary.Now, all[len(all)-1].Release.Now} {
			if !strings.Contains(now, "also ended the release of v3") || status.Summary.UsersFailing {
				t.Errorf("got %q, and the summary %v", now, status.Summary)
			}
		}
	})
}

// manyForms has five routes that read, and five that write.
func manyForms() scenario {
	site := team(4, 4, func(*exchange) {})
	choose := site.rewrite
	site.rewrite = func(r *request, variant string, random *rand.Rand) {
		choose(r, variant, random)
		if r.method == http.MethodPost {
			r.path = []string{"/save", "/share", "/comment", "/vote", "/invite"}[random.IntN(5)]
		}
	}
	c := smallSite(site, 1)
	c.settings, c.rate, c.before = withAutomaticReleases, 2, 3*time.Minute
	return c
}

func TestFailingWritesPromiseNoRollbackWithoutABake(t *testing.T) {
	manyForms().run(t, func(t *testing.T, s *simulation) {
		s.awaitPromotion(canary)
		s.release.respond = func(x *exchange) { x.failIf(x.method == http.MethodPost && x.variant == canary) }
		s.awaitSummary(10*time.Minute, `warning: requests fail on v2.*: POST \S+ and 4 other routes`)
		s.sendTraffic(5*time.Minute, func() bool {
			if current := s.summary(); current.Level > donav1.ReleaseSummary_LEVEL_NOTICE && !strings.Contains(current.Now, "requires the bake setting") {
				t.Fatalf("got %v", current)
			}
			return true
		})
		s.expectServing(canary)
	})
}

func TestCountsIncludeEveryFailedRequest(t *testing.T) {
	t.Run("another error", func(t *testing.T) {
		teamSite(t, withAutomaticReleases, func(t *testing.T, s *simulation) {
			s.awaitPromotion(canary)
			for round, status := range []int{500, 500, 404} {
				for client := range 4 - round {
					s.send(s.proxies[0], &exchange{request: request{client: client, method: http.MethodPost, path: savePath, status: status, bytes: 2000}})
				}
				time.Sleep(3 * time.Second)
			}
			// A log admits three of the four requests in the first second.
			if got := s.awaitSummary(0, savesFail).Evidence[0].Text; got != "v2: 6 of 8 requests failed (500), and 2 had another error, in a sample" {
				t.Errorf("got %s", got)
			}
		})
	})
	t.Run("compared", func(t *testing.T) {
		requests := 0
		flaky := release{respond: func(x *exchange) {
			requests++
			x.failIf(requests%50 == 0)
		}}
		scenario{release: flaky, before: 3 * time.Minute}.run(t, func(t *testing.T, s *simulation) {
			promotion := s.awaitSummary(time.Hour, "ok: v2 is live")
			if !regexp.MustCompile(`requests from \d+ users, of which \d+ failed`).MatchString(promotion.Evidence[0].Text) {
				t.Errorf("got %v", promotion)
			}
		})
	})
}

func TestSharedOutageKeepsItsLevel(t *testing.T) {
	teamSite(t, withBake, func(t *testing.T, s *simulation) {
		s.awaitPromotion(canary)
		requests := 0
		s.release.respond = func(x *exchange) {
			requests++
			x.failIf(requests%10 != 0)
		}
		s.awaitSummary(5*time.Minute, "failed: .* on both versions")
		s.sendTraffic(10*time.Minute, func() bool {
			if current := s.summary(); current.Level != donav1.ReleaseSummary_LEVEL_FAILED || !current.UsersFailing {
				t.Fatalf("got %v", current)
			}
			return true
		})
		s.expectNotified("rollout.promote ok, alarm.raised failed")
	})
}

func TestCancelledFixIsAnnouncedWithTheRemainingFault(t *testing.T) {
	teamSite(t, withAutomaticReleases, func(t *testing.T, s *simulation) {
		s.warnAboutSaves()
		s.setHealthy("v3", true)
		s.awaitSummary(time.Minute, "warning: .*v3")
		request := &donav1.ControlRolloutRequest{Service: web, Action: donav1.ControlRolloutRequest_ACTION_ABORT}
		status, err := s.rollouts.Control(t.Context(), "test", request)
		must(t, err)
		all := s.notifications()
		if last := all[len(all)-1]; last.Release.Headline != status.Summary.Headline || !strings.Contains(last.String(), "--to v1") {
			t.Errorf("got %s, but the status has %v", last, status.Summary)
		}
	})
}
