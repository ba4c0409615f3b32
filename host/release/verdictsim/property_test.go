package verdictsim

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

var propertySeeds = flag.Uint64("property-seeds", 16, "how many random sites the property test releases")

// randomSite has one route that always fails on the canary, and disturbances on stable.
type randomSite struct {
	users, routes, endpoints int
	method, path             string // of the broken route
	status                   int
	noise, crawling          float64       // shares of stable's responses, and of all requests
	outage                   time.Duration // of stable, from the incident on
	hiccups                  int           // stable's failures on the broken route

	mu       sync.Mutex
	failures []time.Time
	worked   bool // stable has served the route during the rollout
}

func oneOf[T any](random *rand.Rand, values ...T) T { return values[random.IntN(len(values))] }

func newRandomSite(random *rand.Rand) *randomSite {
	return &randomSite{
		users: oneOf(random, 1, 2, 3, 5, 40), routes: oneOf(random, 1, 4, 20), endpoints: 1 + random.IntN(3),
		method: oneOf(random, http.MethodGet, http.MethodPost), path: oneOf(random, "/orders", "/orders/7", "/?view=orders"),
		status: oneOf(random, 500, 502, 503), noise: oneOf(random, 0, 0.03, 0.15), crawling: oneOf(random, 0, 0.4),
		outage: oneOf(random, 0, 0, 30*time.Second), hiccups: random.IntN(3),
	}
}

func (site *randomSite) rewrite(r *request, _ string, random *rand.Rand) {
	*r = request{client: random.IntN(site.users), method: http.MethodGet, path: "/", status: 200, bytes: 2000, latency: 40 * time.Millisecond}
	switch route := random.IntN(site.routes + 1); {
	case random.Float64() < site.crawling:
		r.client, r.path = scanner, fmt.Sprintf("/%c/%c", 'a'+random.IntN(26), 'a'+random.IntN(26))
	case route == 0:
		r.method, r.path = site.method, site.path
	case route > 1:
		r.path = fmt.Sprint("/page-", route)
	}
}

func (site *randomSite) respond(x *exchange) {
	site.mu.Lock()
	defer site.mu.Unlock()
	broken := x.path == site.path && x.client != ownRequest
	inOutage := x.elapsed >= x.incident && x.elapsed < x.incident+site.outage
	switch {
	case x.canary && broken:
		x.status = site.status
		site.failures = append(site.failures, time.Now())
	case x.canary, x.elapsed < 0:
	case inOutage, x.dice < site.noise:
		x.status = http.StatusServiceUnavailable
	case broken && site.hiccups > 0:
		x.status = http.StatusServiceUnavailable
		site.hiccups--
	case broken:
		site.worked = true
	}
}

func TestServerErrorsAreNotPromotedSilently(t *testing.T) {
	const reportDelay = 3 * time.Second
	if testing.Short() {
		t.Skip("long test")
	}
	states := map[donav1.RolloutStatus_State]uint64{}
	for seed := range *propertySeeds {
		random := rand.New(rand.NewPCG(seed, 3))
		site := newRandomSite(random)
		c := smallSite(release{rewrite: site.rewrite, respond: site.respond}, seed)
		c.rate, c.before = oneOf(random, 0.1, 0.5), 5*time.Minute
		c.rehearse, c.notSticky = random.IntN(2) == 0, random.IntN(4) == 0
		step := oneOf[uint32](random, 30, 30, 45)
		c.settings = func(r *donav1.StartRolloutRequest) { r.StepSeconds = step }
		c.run(t, func(t *testing.T, s *simulation) {
			for i := 1; i < site.endpoints; i++ {
				s.addEndpoint(stable, i)
				s.addEndpoint(canary, i)
			}
			status := s.replay(40 * time.Minute)
			states[status.State]++
			t.Logf("seed %d: %d users, %s after %s and %d failures: %v", seed, site.users, status.State, time.Since(s.started), len(site.failures), s.detail().Comparison.SuspectedRoutes)
			ended := time.UnixMilli(s.latest().Record.EndedMs)
			seenToFail := site.worked && len(site.failures) >= 5 && site.failures[4].Add(reportDelay).Before(ended)
			mentioned := strings.Contains(status.Reason, "not proven") || strings.Contains(status.Reason, "that also failed on stable")
			if status.State == promoted && seenToFail && !mentioned {
				t.Errorf("seed %d: promoted after %d failures: %s\n%v", seed, len(site.failures), status.Reason, s.detail().Comparison.FailedRoutes)
			}
		})
	}
	t.Log(states)
	if 4*states[rolledBack] < *propertySeeds {
		t.Errorf("too few sites reached their broken route: %v", states)
	}
}
