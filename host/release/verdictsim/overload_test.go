package verdictsim

import (
	"math/rand/v2"
	"net/http"
	"testing"
	"time"

	"golang.org/x/time/rate"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// oneTimeVisitors assigns each request to a variant independently. Unlike a proxy without sticky
// sessions, it does so from the scenario's seed.
func oneTimeVisitors() release {
	visitors := 0
	return release{rewrite: func(r *request, _ string, _ *rand.Rand) {
		visitors++
		*r = request{client: visitors, method: http.MethodGet, path: "/", status: http.StatusOK, bytes: 2000, latency: 20 * time.Millisecond}
	}}
}

// Each variant can serve 5 requests/s, and the traffic rises to 13 as the rollout starts.
func TestPauseDoesNotProlongAnOverload(t *testing.T) {
	for name, c := range map[string]struct {
		percent   uint32
		maxPaused time.Duration
	}{
		"the canary does better": {28, 0},
		"both are overloaded":    {50, 20 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			capacity := map[bool]*rate.Limiter{false: rate.NewLimiter(5, 5), true: rate.NewLimiter(5, 5)}
			site := oneTimeVisitors()
			site.respond = func(x *exchange) {
				if !capacity[x.canary].Allow() {
					x.status = http.StatusServiceUnavailable
				}
			}
			steps := func(r *donav1.StartRolloutRequest) {
				r.Schedule, r.Steps, r.StepSeconds = nil, []uint32{c.percent, 100}, 600
			}
			scenario{release: site, rate: 2, before: time.Minute, settings: steps}.run(t, func(t *testing.T, s *simulation) {
				s.rate = 13
				var paused time.Duration
				last := time.Now()
				status := s.replayWhile(2*time.Minute, func() bool {
					if s.latest().Record.GetPause().GetActive() {
						paused += time.Since(last)
					}
					last = time.Now()
					return true
				})
				t.Logf("paused for %s", paused)
				if paused > c.maxPaused || status.State == rolledBack {
					t.Errorf("%s: %s", status.State, status.Reason)
				}
			})
		})
	}
}
