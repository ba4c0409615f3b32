package verdictsim

import (
	"context"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

const tolerated = "404s are fine here"

// tolerantGate is an analyzer in which a team's plugin, which passes everything, replaces dona-compare.
type tolerantGate struct{ analyzer }

func (tolerantGate) External(provider string) bool { return provider == comparegate.Provider }

func (g tolerantGate) Evaluate(ctx context.Context, provider string, req *pluginv1.EvaluateRequest) (rollout.Measurement, error) {
	if provider == comparegate.Provider {
		return rollout.Measurement{Verdict: rollout.Pass, Detail: tolerated}, nil
	}
	return g.analyzer.Evaluate(ctx, provider, req)
}

func withTolerantGate(a analyzer) rollout.Analyzer { return tolerantGate{a} }

func withAdvisoryBake(r *donav1.StartRolloutRequest) {
	withBake(r)
	r.Analysis = []*donav1.AnalysisQuery{comparegate.AdvisoryQuery(), {Name: fixedGate, Provider: fixedGate, NoMaxValue: true}}
}

func TestOwnGateIsNotOverruledInABake(t *testing.T) {
	replaced := smallSite(team(4, 4, func(*exchange) {}), 1)
	advisory := replaced
	replaced.settings, replaced.plugins = withBake, withTolerantGate
	advisory.settings = withAdvisoryBake
	for quote, c := range map[string]scenario{"your dona-compare plugin reported: " + tolerated: replaced, "fixed reported: ": advisory} {
		t.Run(quote, func(t *testing.T) {
			c.run(t, func(t *testing.T, s *simulation) {
				s.awaitPromotion(canary)
				if reason := s.detail().Status.Reason; !strings.Contains(reason, quote) {
					t.Errorf("the reason is %q", reason)
				}
				time.Sleep(11 * time.Minute)
				s.expectRunning(stable, canary)
				s.expectBake("v1 is the standby until .* your own check decides")
				s.release.respond = breaks("/board", http.StatusNotFound, new(atomic.Int64))
				s.sendTraffic(30*time.Minute, s.promotionStands)
				s.expectWarning("^GET /board keeps failing on v2")
			})
		})
	}
}

func TestReplacedGateIsQuoted(t *testing.T) {
	c := scenario{rate: 5, plugins: withTolerantGate, release: release{respond: onCanary(func(x *exchange) { x.status = http.StatusNotFound })}}
	c.run(t, func(t *testing.T, s *simulation) {
		status := s.expect(time.Hour, promoted, tolerated)
		shown := status.Reason + status.Analysis[0].Detail
		if strings.Contains(shown, "no worse than") || !strings.Contains(status.Analysis[0].Detail, tolerated) {
			t.Errorf("got %v", status)
		}
	})
}

func TestReplacedGateDecidesDuringASharedFault(t *testing.T) {
	c := scenario{rate: 5, plugins: withTolerantGate, before: 3 * time.Minute}
	c.run(t, func(t *testing.T, s *simulation) {
		var responses atomic.Int64
		s.release.respond = func(x *exchange) { x.failIf(responses.Add(1)%3 == 0) }
		s.sendTraffic(time.Minute, always)
		warnings := strings.Join(s.detail().Status.Warnings, "\n")
		if !strings.Contains(warnings, "only a warning, because your dona-compare plugin decides") {
			t.Errorf("got the warnings %q", warnings)
		}
		s.expect(time.Hour, promoted, tolerated)
		if n := s.count(rollout.Held); n > 0 {
			t.Errorf("the rollout was held %d times", n)
		}
	})
}

func TestBakeRollsBackServerErrorsUnderAReplacedGate(t *testing.T) {
	for path, reason := range map[string]string{savePath: `POST /api/posts/\* failed \(500\)`, "/board": `GET /board failed \(500\)`} {
		c := smallSite(team(6, 6, func(*exchange) {}), 1)
		c.settings, c.plugins = withBake, withTolerantGate
		c.run(t, func(t *testing.T, s *simulation) {
			s.awaitPromotion(canary)
			time.Sleep(11 * time.Minute)
			s.expectBake("your own check decides, .* unless it is a server error")
			var failed atomic.Int64
			s.release.respond = breaks(path, http.StatusInternalServerError, &failed)
			s.expectReturn(30*time.Minute, canary, "after the promotion, "+reason)
			if n := failed.Load(); n > 30 {
				t.Errorf("%s failed %d times before the rollback", path, n)
			}
		})
	}
}

func TestTrafficReturnsToTheVersionThatAReplacedGatePassed(t *testing.T) {
	c := smallSite(team(6, 6, func(*exchange) {}), 1)
	c.settings, c.plugins = withBake, withTolerantGate
	c.run(t, func(_ *testing.T, s *simulation) {
		s.awaitPromotion(canary)
		s.release.respond = func(x *exchange) {
			lacksColumn := !x.canary && x.path == savePath
			x.failIf(lacksColumn || x.canary && x.path == "/board")
		}
		s.expectReturn(30*time.Minute, canary, "GET /board failed")
		s.sendTraffic(30*time.Minute, func() bool { return s.count(rollout.Rollback) < 2 })
		s.expectServing(canary)
	})
}

func TestServerErrorsOnlyWarnWhereOwnCheckDecidesAlone(t *testing.T) {
	for name, configure := range map[string]func(*scenario){
		"a replaced gate without a bake": func(c *scenario) {
			c.settings, c.plugins = withStandby, withTolerantGate
		},
		"an advisory comparison with a bake": func(c *scenario) {
			c.settings = withAdvisoryBake
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := smallSite(team(6, 6, func(*exchange) {}), 1)
			configure(&c)
			c.run(t, func(t *testing.T, s *simulation) {
				s.awaitPromotion(canary)
				var copies atomic.Int64
				s.release.respond = func(x *exchange) {
					x.failIf(x.canary && x.path == "/board")
					if !x.canary {
						copies.Add(1)
					}
				}
				s.sendTraffic(20*time.Minute, s.promotionStands)
				s.expectWarning("^GET /board keeps failing on v2")
				if n := copies.Load(); n > 0 {
					t.Errorf("v1 got %d requests", n)
				}
			})
		})
	}
}
