package verdictsim

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const bakeTime = 2 * time.Hour

func withBake(r *donav1.StartRolloutRequest) {
	r.Auto = true
	r.BakeSeconds = new(uint32(bakeTime.Seconds()))
}

func (s *simulation) promotionStands() bool { return s.latest().Event == rollout.Promote }

func (s *simulation) variant(name string) (status *donav1.VariantStatus) {
	must(s.t, s.store.View(s.t.Context(), func(tx store.ReadTx) (err error) {
		status, err = s.rollouts.VariantStatus(tx, web, name)
		return err
	}))
	return status
}

func (s *simulation) expectBake(summary string) {
	s.t.Helper()
	if got := s.detail().Status.GetBake().GetSummary(); !regexp.MustCompile(summary).MatchString(got) {
		s.t.Fatalf("the bake is %q, want %s", got, summary)
	}
}

func (s *simulation) expectRunning(want ...string) {
	s.t.Helper()
	stopped := func(name string) bool {
		status := s.variant(name)
		return status.Stop || status.State == donav1.VariantStatus_STATE_UNKNOWN
	}
	if got := slices.DeleteFunc([]string{"v1", "v2", "v3", "v4", "v5"}, stopped); !slices.Equal(got, want) {
		s.t.Fatalf("%v must keep running, want %v; %s", got, want, s.detail().Status.GetBake())
	}
}

// awaitPromotion lets a release pass without visitors.
func (s *simulation) awaitPromotion(variant string) {
	s.t.Helper()
	time.Sleep(4 * time.Minute)
	if status := s.detail().Status; status.State != promoted || status.CanaryVariant != variant {
		s.t.Fatalf("%s is %s: %s", status.CanaryVariant, status.State, status.Reason)
	}
}

func (s *simulation) releaseNext(variant string) {
	s.t.Helper()
	s.setHealthy(variant, true)
	s.awaitPromotion(variant)
}

func (s *simulation) expectReturn(limit time.Duration, from, reason string) {
	s.t.Helper()
	s.sendTraffic(limit, func() bool { return s.variant(stable).State != donav1.VariantStatus_STATE_SERVING })
	status := s.variant(from)
	if status.State != donav1.VariantStatus_STATE_QUARANTINED || !regexp.MustCompile(reason).MatchString(status.Reason) {
		s.t.Fatalf("%s is %s: %s\n%s\nwant a rollback: %s", from, status.State, status.Reason, s.detail().Status.GetBake(), reason)
	}
	if state := s.variant(stable).State; state != donav1.VariantStatus_STATE_SERVING {
		s.t.Fatalf("the fallback is %s", state)
	}
}

// expectWarning checks that the promotion stands, with a warning that is also an alarm and keeps the old version.
func (s *simulation) expectWarning(pattern string) {
	s.t.Helper()
	s.expectWarningWithAlarm(pattern, true)
}

// expectEndedWarning is expectWarning for a fault that has not recurred for a while, and so has no alarm.
func (s *simulation) expectEndedWarning(pattern string) {
	s.t.Helper()
	s.expectWarningWithAlarm(pattern, false)
}

func (s *simulation) expectWarningWithAlarm(pattern string, alarm bool) {
	s.t.Helper()
	time.Sleep(2 * time.Second)
	status := s.expect(0, promoted, "")
	at := slices.IndexFunc(status.Warnings, regexp.MustCompile(pattern).MatchString)
	if at < 0 || slices.Contains(s.alarmTexts(), status.Warnings[at]) != alarm || s.standbyStops() {
		s.t.Fatalf("got the warnings %q and the alarms %q, want %s and a fallback", status.Warnings, s.rollouts.Alarms(), pattern)
	}
}

// atNight promotes v2 while a small site has no visitors, and waits beyond the standby time.
func atNight(t *testing.T, r release, test func(*testing.T, *simulation)) {
	for seed := range *siteSeeds {
		c := smallSite(r, seed)
		c.settings = withBake
		c.run(t, func(t *testing.T, s *simulation) {
			s.awaitPromotion(canary)
			time.Sleep(11 * time.Minute)
			test(t, s)
		})
	}
}

func TestBakeProtectsReturningUsers(t *testing.T) {
	nights := map[string]func(*simulation){
		"one release":       func(*simulation) {},
		"restarted proxies": (*simulation).startProxies,
		"two releases": func(s *simulation) {
			s.releaseNext("v3")
			time.Sleep(11 * time.Minute)
		},
	}
	for _, c := range []struct {
		users, status int
		path, night   string
		onlyWarns     bool
	}{
		{4, 500, "/", "one release", false}, {4, 500, "/?page_id=7", "restarted proxies", false}, {4, 500, "/board", "two releases", false},
		{4, 500, savePath, "one release", false}, {4, 404, savePath, "restarted proxies", false},
		{1, 500, "/board", "one release", false}, {1, 500, savePath, "one release", false},
		{1, 400, savePath, "one release", true},       // the user's own mistakes would look the same
		{1, 500, savePath, "restarted proxies", true}, // they no longer know that it is the only user
		{4, 500, savePath, "two releases", true},      // both have the fault, and v1 must get no writes
	} {
		t.Run(fmt.Sprint(c.users, " users ", c.status, c.path, " ", c.night), func(t *testing.T) {
			atNight(t, team(c.users, c.users, breaks(c.path, c.status, new(atomic.Int64))), func(t *testing.T, s *simulation) {
				nights[c.night](s)
				newest := s.detail().Status.CanaryVariant
				s.expectRunning(slices.Compact([]string{stable, canary, newest})...)
				s.expectBake(newest + ` is baking: 6 of 6 usual routes not used yet, including 1 write; v1 is the standby until`)
				if c.onlyWarns {
					s.sendTraffic(15*time.Minute, always)
					s.expectWarning(fmt.Sprintf(`^POST \S+ keeps failing on %s; .*%d.* users affected: %d;`, newest, c.status, c.users))
					return
				}
				s.expectReturn(time.Hour, newest, fmt.Sprintf(`^after the promotion, .*%d`, c.status))
				if c.path == "/board" && s.serverErrors > 0 { // the other routes have pages that work
					t.Errorf("visitors saw %d failed pages", s.serverErrors)
				}
				if report := s.detail().String(); c.users == 1 && strings.Contains(report, c.path) {
					t.Errorf("the report names a rare path: %s", report)
				}
			})
		})
	}
}

func TestBakeFindsFaultsThatBeginLater(t *testing.T) {
	for name, fault := range map[string]func(*exchange){
		"one page":             func(x *exchange) { x.failIf(x.path == "/board") },
		"a third of the reads": func(x *exchange) { x.failIf(x.dice < 0.33) },
	} {
		t.Run(name, func(t *testing.T) {
			atNight(t, team(4, 4, func(*exchange) {}), func(_ *testing.T, s *simulation) {
				s.release = team(4, 0, func(*exchange) {})
				s.sendTraffic(10*time.Minute, always)
				s.expectBake(`1 of 6 usual routes not used yet, including 1 write`)
				s.release.respond = onCanary(fault)
				s.expectReturn(time.Hour, canary, "failed")
			})
		})
	}
}

func TestBakeKeepsAHealthyVersion(t *testing.T) {
	for name, trouble := range map[string]func(x *exchange, since time.Duration){
		"nothing":           func(*exchange, time.Duration) {},
		"a database outage": func(x *exchange, since time.Duration) { x.failIf(since < 15*time.Minute) },
		"a slower recovery": func(x *exchange, since time.Duration) {
			x.failIf(since < 5*time.Minute || x.canary && since < 5*time.Minute+30*time.Second)
		},
		"a mail outage":   func(x *exchange, since time.Duration) { x.failIf(x.path == savePath && since < 25*time.Minute) },
		"both fail 30%":   func(x *exchange, since time.Duration) { x.failIf(x.dice < 0.3 && since < 30*time.Minute) },
		"a broken client": func(x *exchange, since time.Duration) { x.failIf(x.client == 0 && since < 30*time.Minute) },
		"expired sessions": func(x *exchange, since time.Duration) {
			if since < 10*time.Minute {
				x.status = http.StatusUnauthorized
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			atNight(t, team(4, 4, func(*exchange) {}), func(t *testing.T, s *simulation) {
				morning := time.Now()
				s.release.respond = func(x *exchange) { trouble(x, time.Since(morning)) }
				s.sendTraffic(time.Hour, func() bool { return s.promotionStands() && !s.standbyStops() })
				s.expect(0, promoted, "")
				s.expectRunning(canary)
				s.expectBake("^$")
			})
		})
	}
}

// The save works on the fallback only because the mail server is back by then.
func TestOutageThatEndsDuringATest(t *testing.T) {
	atNight(t, team(4, 4, func(*exchange) {}), func(t *testing.T, s *simulation) {
		var repaired atomic.Bool
		s.release.respond = func(x *exchange) {
			repaired.CompareAndSwap(false, !x.canary)
			x.failIf(x.path == savePath && !repaired.Load())
		}
		s.sendTraffic(20*time.Minute, always)
		if !repaired.Load() {
			t.Error("the fallback was not tested")
		}
		s.expect(0, promoted, "")
		s.expectRunning(canary)
	})
}

func TestBakeAfterAMigration(t *testing.T) {
	atNight(t, team(4, 4, func(*exchange) {}), func(t *testing.T, s *simulation) {
		must(t, s.accept(canary, comparison.Migration))
		time.Sleep(time.Second)
		s.release.respond = func(x *exchange) {
			x.failIf(x.path == savePath)
			if !x.canary {
				t.Errorf("the old version got %s %s", x.method, x.path)
			}
		}
		s.sendTraffic(10*time.Minute, always)
		s.expect(0, promoted, "")
		s.expectBake("v1 gets no requests because of a migration")
		if alarms := s.rollouts.Alarms(); len(alarms) == 0 {
			t.Errorf("got the alarms %q", alarms)
		}
		s.releaseNext("v3")
		s.expectBake("v2 is the standby")
	})
}

func TestBakeDuringTheNextRollout(t *testing.T) {
	atNight(t, team(4, 0, breaks("/board", 500, new(atomic.Int64))), func(t *testing.T, s *simulation) {
		s.setHealthy("v3", true)
		time.Sleep(5 * time.Second)
		s.rate = 1
		s.expectReturn(2*time.Minute, canary, "GET /board failed")
		time.Sleep(5 * time.Second)
		if r := s.detail().Status; r.CanaryVariant != "v3" || r.StableVariant != stable || s.serverErrors > 0 {
			t.Errorf("after %d failed pages, the rollout is %v", s.serverErrors, r)
		}
	})
}

func TestAcceptAfterABake(t *testing.T) {
	atNight(t, team(4, 4, breaks(savePath, 404, new(atomic.Int64))), func(t *testing.T, s *simulation) {
		s.expectReturn(time.Hour, canary, "404")
		must(t, s.accept(""))
		s.awaitPromotion(canary)
		s.sendTraffic(20*time.Minute, always)
		s.expectRunning(canary)
	})
}

func TestLateFaultWithoutSecondOpinions(t *testing.T) {
	site := smallSite(team(4, 4, func(*exchange) {}), 1)
	site.settings = withBake
	site.run(t, func(_ *testing.T, s *simulation) {
		s.awaitPromotion(canary)
		s.rate = 5
		s.sendTraffic(time.Minute, always)
		s.release.respond = onCanary(func(x *exchange) { x.failIf(x.path == savePath) })
		s.expectReturn(2*time.Minute, canary, "POST")
	})
}

func TestBrokenFallbackEndsItsTest(t *testing.T) {
	atNight(t, team(4, 4, func(*exchange) {}), func(t *testing.T, s *simulation) {
		var onFallback atomic.Int64
		s.release.respond = func(x *exchange) {
			x.failIf(x.path == savePath || !x.canary)
			if !x.canary {
				onFallback.Add(1)
			}
		}
		s.sendTraffic(10*time.Minute, func() bool { return onFallback.Load() == 0 })
		s.release.rewrite = team(4, 0, nil).rewrite // no user reaches the form
		s.sendTraffic(10*time.Minute, always)
		if n := onFallback.Load(); n == 0 || n > 5 {
			t.Errorf("the fallback got %d requests, want 1 to 5", n)
		}
	})
}

func TestDeadLinksInABake(t *testing.T) {
	for name, links := range map[string]map[string]string{
		"in the new version": downloads,
		"in the content":     {stable: downloads[canary], canary: downloads[canary]},
	} {
		t.Run(name, func(t *testing.T) {
			atNight(t, team(4, 4, lacksCanaryDownload), func(_ *testing.T, s *simulation) {
				s.release = team(4, 0, lacksCanaryDownload)
				s.release.links = links
				s.sendTraffic(15*time.Minute, always)
				s.expectWarning("^GET /registry/packages/left-pad.tgz keeps failing on v2; .* returned 404")
			})
		})
	}
}

func TestBakingVersionMayBlockASpammer(t *testing.T) {
	var blocked atomic.Int64
	spammer := team(1, 1, breaks(savePath, http.StatusForbidden, &blocked))
	spammer.noCookies = true
	atNight(t, spammer, func(t *testing.T, s *simulation) {
		s.sendTraffic(20*time.Minute, always)
		s.expect(0, promoted, "")
		if n := blocked.Swap(0); n < 30 {
			t.Errorf("only %d requests were blocked", n)
		}
	})
}
