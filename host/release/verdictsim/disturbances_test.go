package verdictsim

import (
	"math/rand/v2"
	"net/http"
	"sync/atomic"
	"testing"
	"time"
)

func TestFixReachesFewStickyUsers(t *testing.T) {
	for seed := range uint64(4) {
		c := smallSite(team(6, 6, func(x *exchange) { x.failIf(!x.canary && x.elapsed > 0) }), seed)
		c.settings, c.rate, c.before = withBake, 2, time.Minute
		c.run(t, func(_ *testing.T, s *simulation) { s.expect(12*time.Minute, promoted, "") })
	}
}

func TestSavesThatHangAreRolledBack(t *testing.T) {
	baking(t, func(_ *testing.T, s *simulation, _ int) {
		s.patience = 8 * time.Second
		s.release.respond = onCanary(func(x *exchange) {
			if x.path == savePath {
				x.latency = time.Hour
			}
		})
		s.expectReturn(15*time.Minute, canary, `POST /api/posts/\* failed \(the caller gave up waiting\)`)
	})
}

func TestEndedOutageDoesNotDelayATest(t *testing.T) {
	baking(t, func(_ *testing.T, s *simulation, _ int) {
		s.rate = 3
		s.release.respond = func(x *exchange) { x.failIf(x.path == savePath) }
		s.sendTraffic(40*time.Second, always)
		s.release.respond = nil
		s.sendTraffic(30*time.Second, always)
		s.release.respond = breaks(savePath, 500, new(atomic.Int64))
		s.expectReturn(3*time.Minute, canary, "POST")
	})
}

func TestOneFailingUserIsAProofBeforeABake(t *testing.T) {
	for seed := range uint64(4) {
		site := team(6, 6, breaks("/report", 500, new(atomic.Int64)))
		others := site.rewrite
		site.rewrite = func(r *request, page string, random *rand.Rand) {
			others(r, page, random)
			if random.IntN(3) > 0 {
				r.client, r.method, r.path = 0, http.MethodGet, "/report"
			}
		}
		c := smallSite(site, seed)
		c.settings, c.rate, c.before = withBake, 1.5, time.Minute
		c.run(t, func(_ *testing.T, s *simulation) { s.expect(5*time.Minute, rolledBack, "users affected: 1") })
	}
}
