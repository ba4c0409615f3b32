package verdictsim

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// ordersAPI gets 30 requests a second from 150 programs without cookies. One request in 100 is for a rare route.
func ordersAPI(respond func(*exchange)) scenario {
	site := release{respond: respond, noCookies: true, rewrite: func(r *request, _ string, random *rand.Rand) {
		path := []string{"/orders", "/stock", "/prices"}[random.IntN(3)]
		if random.IntN(100) == 0 {
			path = "/export"
		}
		*r = request{client: random.IntN(150), method: http.MethodGet, path: path, status: http.StatusOK, bytes: 2000, latency: 40 * time.Millisecond}
	}}
	return scenario{release: site, rate: 30, notSticky: true, before: 30 * time.Second}
}

var claimsAFault = regexp.MustCompile(`\bfails?\b|has a fault`)

func TestHeadlineEndsWithASharedOutage(t *testing.T) {
	const begin, lag = 20 * time.Second, 15 * time.Second
	for name, c := range map[string]struct {
		lasts   time.Duration
		affects func(*exchange) bool
	}{
		"all requests":         {40 * time.Second, func(*exchange) bool { return true }},
		"a third of them":      {40 * time.Second, func(x *exchange) bool { return x.dice < 0.33 }},
		"two routes":           {40 * time.Second, func(x *exchange) bool { return x.path == "/orders" || x.path == "/export" }},
		"it ends in the pause": {47 * time.Second, func(*exchange) bool { return true }},
	} {
		t.Run(name, func(t *testing.T) {
			end := begin + c.lasts
			outage := func(x *exchange) { x.failIf(x.elapsed > begin && x.elapsed < end && c.affects(x)) }
			ordersAPI(outage).run(t, func(t *testing.T, s *simulation) {
				var last string
				var named bool
				var pauses uint32
				for s.latest().Record.EndedMs == 0 && time.Since(s.started) < 10*time.Minute {
					s.sendTraffic(time.Second, always)
					now, summary, pause := time.Since(s.started), s.summary(), s.latest().Record.GetPause()
					if summary.Headline != last {
						last = summary.Headline
						t.Logf("%s: %s", now.Round(time.Second), last)
					}
					claims := claimsAFault.MatchString(last) || summary.UsersFailing
					named = named || claims
					// The rare route needs a request to show that it works again, or a minute without a failure.
					awaitsRareRoute := strings.Contains(last, "/export") && now < end+time.Minute+lag
					if claims && now > end+lag && !awaitsRareRoute {
						t.Fatalf("%s after the outage: %v", now-end, summary)
					}
					if pause.GetCount() > pauses && now > end+8*time.Second {
						t.Fatalf("a pause began %s after the outage", now-end)
					}
					pauses = pause.GetCount()
				}
				if !named {
					t.Error("no headline named the outage")
				}
				s.expect(0, promoted, "")
			})
		})
	}
}

func TestProvenDifferenceBelowItsMarginIsNamed(t *testing.T) {
	var requests atomic.Int64
	c := ordersAPI(onCanary(func(x *exchange) {
		if requests.Add(1)%30 == 0 { // evenly, or chance could exceed the margin of 5 points
			x.status = http.StatusFound
		}
	}))
	c.settings = func(r *donav1.StartRolloutRequest) { r.Schedule, r.Steps, r.StepSeconds = nil, []uint32{50, 100}, 90 }
	c.run(t, func(t *testing.T, s *simulation) {
		status := s.expect(10*time.Minute, promoted, `worse than v1, but too little for a rollback: redirect in \d+ of \d+ requests, against 0 of \d+`)
		if summary := s.summary(); strings.Contains(status.Reason, "no worse") || summary.Level != donav1.ReleaseSummary_LEVEL_NOTICE {
			t.Errorf("%s\n%v", status.Reason, summary)
		}
		s.awaitSummary(0, "notice: v2 is live, but requests redirect more often than on v1")

		next := &donav1.StartRolloutRequest{Service: web, CanaryVariant: "v3", StableVariant: canary, Steps: []uint32{100}, StepSeconds: 90}
		must(t, s.rollouts.Start(t.Context(), "test", next))
		must(t, s.store.View(t.Context(), func(tx store.ReadTx) error {
			past, err := s.rollouts.Detail(tx, web, status.Id)
			const want = "v2 was promoted, but requests redirect more often than on v1"
			if got := past.GetStatus().GetOutcome(); got != want {
				t.Errorf("after the next release, the outcome is %q, want %q", got, want)
			}
			return err
		}))
	})
}

func TestHeadlineNamesTheCrashesOfACanary(t *testing.T) {
	c := ordersAPI(nil)
	c.rate = 0.2
	c.settings = func(r *donav1.StartRolloutRequest) { r.Schedule, r.Steps, r.StepSeconds = nil, []uint32{50, 100}, 3600 }
	c.run(t, func(_ *testing.T, s *simulation) {
		s.sendTraffic(20*time.Second, always)
		s.crashOnce(canary)
		s.awaitSummary(0, "warning: v2 has crashed once")
		s.rate = 0.01
		s.sendTraffic(6*time.Minute, always)
		s.awaitSummary(0, "warning: v2 has crashed once")
		s.crashOnce(canary)
		s.awaitSummary(0, "failed: v2 was rolled back, because it crashed or failed its health check")
	})
}

func TestTheEndpointWithTheFailuresIsNamed(t *testing.T) {
	const port = "82"
	regionByPort[port] = port // so that an exchange shows its endpoint
	defer delete(regionByPort, port)
	for name, c := range map[string]struct {
		fails func(*exchange) bool
		named bool
	}{
		"one of three": {func(x *exchange) bool { return x.region == port && x.dice < 0.1 }, true},
		"all three":    {func(x *exchange) bool { return x.dice < 0.1 }, false},
	} {
		t.Run(name, func(t *testing.T) {
			ordersAPI(onCanary(func(x *exchange) { x.failIf(c.fails(x)) })).run(t, func(t *testing.T, s *simulation) {
				s.addEndpoint(canary, 1)
				s.addEndpoint(canary, 2)
				status := s.expect(10*time.Minute, rolledBack, "")
				for _, text := range []string{status.Reason, fmt.Sprint(status.Summary)} {
					if strings.Contains(text, "endpoint v2-2 has") != c.named {
						t.Errorf("named is %t in: %s", !c.named, text)
					}
				}
			})
		})
	}
}
