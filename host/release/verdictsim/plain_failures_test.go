package verdictsim

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/release/rollout"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// ownNotes is a site whose four users each read and save at a path of their own.
func ownNotes(respond func(*exchange)) release {
	return release{respond: respond, rewrite: func(r *request, _ string, random *rand.Rand) {
		r.client = random.IntN(4)
		r.path = fmt.Sprintf("/%s/notes", []string{"north", "east", "south", "west"}[r.client])
		r.method, r.status, r.bytes = choose(random, http.MethodGet, http.MethodPost), http.StatusOK, len(body)
		r.latency, r.burst = 40*time.Millisecond, false
	}}
}

var failsToSave = onCanary(func(x *exchange) { x.failIf(x.method == http.MethodPost) })

func TestSavesThatFailOnAPathForEachUserAreNotPromoted(t *testing.T) {
	for seed := range uint64(6) {
		c := scenario{trace: publicPages, release: ownNotes(failsToSave), rehearse: true, settings: asNewSite, seed: seed, rate: 0.3, before: 5 * time.Minute}
		c.run(t, func(t *testing.T, s *simulation) {
			status := s.replay(20 * time.Minute)
			if s.count(rollout.Promote) > 0 {
				t.Errorf("seed %d: promoted: %s", seed, status.Reason)
			}
		})
	}
}

func TestHoldForFailuresEndsWhenTheyDo(t *testing.T) {
	thin := onCanary(func(x *exchange) { x.failIf(x.client != ownRequest && x.dice < 0.15) })
	c := scenario{trace: publicPages, release: ownNotes(thin), rehearse: true, settings: asNewSite, seed: 2, rate: 1, before: 5 * time.Minute}
	c.run(t, func(t *testing.T, s *simulation) {
		reason := regexp.MustCompile(`(sampled|recent) requests failed on v2, and 0 of \d+ on v1`)
		status := s.replayWhile(5*time.Minute, func() bool { return !reason.MatchString(s.detail().Status.Reason) })
		if !reason.MatchString(status.Reason) {
			t.Fatalf("got %s: %s", status.State, status.Reason)
		}
		s.release.respond = nil
		s.expect(5*time.Minute, promoted, "")
	})
}

func TestThinFailuresAfterThePromotionAreALastingWarning(t *testing.T) {
	// The older gates have a limit of 5%, and their callers report no samples after the promotion.
	for gate, rate := range map[string]float64{"": 3, "sequential": 20} {
		scenario{gate: gate, notSticky: gate != "", settings: withStandby, rate: rate, clients: 20, before: 5 * time.Minute}.run(t, func(t *testing.T, s *simulation) {
			s.expect(time.Hour, promoted, "")
			s.release.respond = onCanary(func(x *exchange) { x.failIf(x.dice < 0.1) })
			s.sendTraffic(4*time.Minute, always)
			bothRates := regexp.MustCompile(`v2: \d+ of \d+ requests failed \([\d.]+%\).*v1: \d+ of \d+ requests failed \([\d.]+%\) before`)
			var withRates int
			for range 20 {
				s.sendTraffic(20*time.Second, always)
				summary := s.summary()
				if summary.Level != donav1.ReleaseSummary_LEVEL_WARNING || summary.Actions[0].Kind != donav1.ReleaseSummary_Action_KIND_GO_BACK {
					t.Fatalf("gate %q: got %v", gate, summary)
				}
				withRates += oneIf(bothRates.MatchString(summary.String()))
			}
			if withRates < 15 || s.standbyStops() {
				t.Errorf("gate %q: %d of 20 summaries have both rates; the standby stops: %t", gate, withRates, s.standbyStops())
			}
			s.release.respond = nil
			s.sendTraffic(3*time.Minute, always)
			if alarms := strings.Join(s.alarmTexts(), "; "); strings.Contains(alarms, "is failing requests") {
				t.Errorf("gate %q: the alarm outlasts the failures: %s", gate, alarms)
			}
		})
	}
}

func TestOneStallIsNotRolledBack(t *testing.T) {
	for name, c := range map[string]crowd{
		"it holds and fails some":       {holds: true, fails: 0.3},
		"it only holds":                 {holds: true},
		"it fails all, as do 1% anyway": {fails: 1, background: 0.01},
	} {
		t.Run(name, func(t *testing.T) {
			p := busySite()
			c.rate, c.begin, c.duration = 100, 75*time.Second, 3*time.Second
			p.crowd, p.observation = c, 5*time.Minute
			if r := p.run(t); r.rolledBack || r.stuck() {
				t.Error(r)
			}
		})
	}
}

// The time that this logs is virtual, so it is the same on every machine.
func TestTotalFailureAtAHundredRequestsASecond(t *testing.T) {
	for _, begin := range []time.Duration{0, 15 * time.Second} {
		for seed := range uint64(8) {
			fails := release{respond: onCanary(func(x *exchange) { x.failIf(x.elapsed >= begin) })}
			scenario{release: fails, rate: 100, seed: seed}.run(t, func(t *testing.T, s *simulation) {
				s.expect(begin+20*time.Second, rolledBack, "failed")
				t.Logf("from %s: rolled back after %.1f s and %d errors", begin, (time.Since(s.started) - begin).Seconds(), s.serverErrors)
			})
		}
	}
}
