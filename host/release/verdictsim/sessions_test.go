package verdictsim

import (
	"math/rand/v2"
	"net/http"
	"sync"
	"testing"
	"time"
)

// signedInUsers is a site whose twelve users view and save their accounts. A version accepts only
// the sessions that it issued, and a user who is logged out signs in again immediately.
func signedInUsers(seed uint64) scenario {
	random := rand.New(rand.NewPCG(seed, 0))
	requests := make([]request, 3000)
	for i := range requests {
		r := request{client: 1 + random.IntN(12), method: http.MethodGet, path: "/account", status: http.StatusOK, bytes: 200, latency: 10 * time.Millisecond}
		if random.IntN(3) == 0 {
			r.method, r.path = http.MethodPost, "/save"
		}
		requests[i] = r
	}
	var mu sync.Mutex
	issuedByCanary := map[int]bool{}
	respond := func(x *exchange) {
		mu.Lock()
		defer mu.Unlock()
		if x.path == "/sign-in" {
			issuedByCanary[x.client] = x.canary
		}
		switch {
		case x.path != "/account":
			x.status, x.location = http.StatusFound, "/account"
		case issuedByCanary[x.client] != x.canary:
			x.status, x.location = http.StatusFound, "/sign-in"
		default:
			x.status = http.StatusOK
		}
	}
	return scenario{trace: newTrace("accounts", requests), rate: 4, seed: seed, before: 20 * time.Second, release: release{follows: true, respond: respond}}
}

// With these seeds, the redirects on the canary are likely but not proven before the first draw.
// Each user is redirected only once, so waiting adds no evidence.
func TestLostSessionsAreSettledByNewDraws(t *testing.T) {
	for _, seed := range []uint64{9, 47, 63} {
		signedInUsers(seed).run(t, func(_ *testing.T, s *simulation) {
			s.expect(6*time.Minute, rolledBack, "redirected for")
		})
	}
}
