package verdictsim

import (
	"math/rand/v2"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// evenBrowsing has 40 visitors who load one page. The given share of their requests are long
// polls, which last until the client leaves.
func evenBrowsing(polls float64) release {
	return release{rewrite: func(r *request, _ string, random *rand.Rand) {
		*r = request{client: random.IntN(40), method: http.MethodGet, path: "/", status: http.StatusOK, bytes: 2000, latency: 20 * time.Millisecond}
		if random.Float64() < polls {
			r.path, r.latency = "/poll", time.Hour
		}
	}}
}

func twoSteps(r *donav1.StartRolloutRequest) {
	r.Schedule, r.Steps, r.StepSeconds = nil, []uint32{50, 100}, 25
}

// expectNoSharedFault replays traffic until the promotion.
func (s *simulation) expectNoSharedFault() {
	s.t.Helper()
	s.expect(15*time.Minute, promoted, "")
	s.host.mu.Lock()
	defer s.host.mu.Unlock()
	for _, change := range s.transitions {
		if reason := change.Record.Reason; strings.Contains(reason, "both variants") || strings.Contains(reason, "shared outage") {
			s.t.Fatalf("the rollout held: %s", reason)
		}
	}
}

func startAfterAnotherVersion(s *simulation) {
	for i, variant := range []string{canary, stable} {
		weights := &donav1.SetWeightsRequest{Service: web, Shares: []*donav1.VariantShare{{Variant: variant, BasisPoints: 10_000}}}
		must(s.t, s.rollouts.SetWeights(s.t.Context(), "test", weights, func(store.ReadTx) error { return nil }))
		s.sendTraffic(time.Duration(2+i)*time.Minute, always)
	}
	must(s.t, s.rollouts.Start(s.t.Context(), "test", s.spec()))
}

func TestOldDeadLinkIsNoSharedFault(t *testing.T) {
	const script = "/env.js"
	for name, c := range map[string]struct {
		status    int
		returning bool // the visitors' cookies name another version too
	}{"the index page": {http.StatusOK, false}, "404": {http.StatusNotFound, false}, "404 for returning visitors": {http.StatusNotFound, true}} {
		t.Run(name, func(t *testing.T) {
			site := evenBrowsing(0)
			site.links = map[string]string{stable: script, canary: script}
			site.respond = func(x *exchange) {
				x.html = true
				if x.path == script {
					x.status = c.status
				}
			}
			release := scenario{release: site, rate: 2, before: time.Minute, settings: twoSteps}
			if c.returning {
				release.begin = startAfterAnotherVersion
			}
			release.run(t, func(_ *testing.T, s *simulation) { s.expectNoSharedFault() })
		})
	}
}

func TestCancelledLongPollsAreNoOutage(t *testing.T) {
	for _, before := range []time.Duration{8 * time.Second, time.Minute} {
		t.Run(before.String(), func(t *testing.T) {
			scenario{release: evenBrowsing(0.73), rate: 5, patience: 5 * time.Second, before: before, settings: twoSteps}.run(t, func(_ *testing.T, s *simulation) {
				s.expect(4*time.Minute, promoted, "")
			})
		})
	}
}

func TestOneBurstOfCancelledLongPollsIsNoOutage(t *testing.T) {
	var requests []request
	for i := range 600 {
		requests = append(requests, request{client: i % 40, method: http.MethodGet, path: "/", status: http.StatusOK, bytes: 2000, latency: 20 * time.Millisecond})
	}
	for i := range 60 {
		requests = append(requests, request{client: i % 40, method: http.MethodGet, path: "/poll", status: http.StatusOK, latency: time.Hour, burst: i > 0})
	}
	var polls atomic.Int64
	site := release{respond: func(x *exchange) {
		if x.path == "/poll" && x.elapsed > 0 {
			polls.Add(1)
		}
	}}
	scenario{trace: newTrace("polls", requests), release: site, rate: 2, patience: 5 * time.Second, before: time.Minute}.run(t, func(t *testing.T, s *simulation) {
		s.expectNoSharedFault()
		if polls.Load() < 60 {
			t.Errorf("only %d long polls were cancelled during the rollout", polls.Load())
		}
	})
}

func TestHangOnBothVariantsHolds(t *testing.T) {
	for name, c := range map[string]struct {
		polls, hanging float64
		before, from   time.Duration
	}{
		"most requests":            {0, 0.85, time.Minute, 0},
		"among long polls":         {0.73, 1, time.Minute, 10 * time.Second},
		"without earlier traffic":  {0, 1, 0, 0},
		"since before the rollout": {0, 1, 3 * time.Minute, -2 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			site := evenBrowsing(c.polls)
			site.respond = func(x *exchange) {
				if x.elapsed >= c.from && x.dice < c.hanging {
					x.latency = time.Hour
				}
			}
			scenario{release: site, rate: 3, patience: 5 * time.Second, before: c.before, notSticky: true}.run(t, func(_ *testing.T, s *simulation) {
				s.expect(3*time.Minute, holding, "shared outage")
			})
		})
	}
}

// Most seconds have only a slow request, although most requests are fast.
func TestUsualSlowRequestsKeepNoStandby(t *testing.T) {
	var requests []request
	for i := range 40 {
		requests = append(requests, request{client: i, method: http.MethodGet, path: "/", status: 200, bytes: 2000, latency: 5 * time.Millisecond, burst: i > 0})
	}
	for i := range 10 {
		requests = append(requests, request{client: i, method: http.MethodGet, path: "/report", status: 200, bytes: 2000, latency: 8 * time.Second})
	}
	scenario{trace: newTrace("bursts", requests), rate: 2, settings: withStandby, notSticky: true}.run(t, func(t *testing.T, s *simulation) {
		s.expect(time.Hour, promoted, "")
		s.replayWhile(11*time.Minute, func() bool { return len(s.rollouts.Alarms()) == 0 })
		if !s.standbyStops() {
			t.Errorf("the standby is kept; alarms: %q", s.rollouts.Alarms())
		}
	})
}
