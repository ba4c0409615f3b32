package verdictsim

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync/atomic"
	"testing"
	"time"
)

// forgetfulUser is a site whose only user logs in before the release. On the canary, every other
// request of that user is a wrong password, until five have been rejected.
func forgetfulUser() release {
	var rejected atomic.Int64
	var started, triesNext atomic.Bool
	reject := breaks(savePath, http.StatusForbidden, &rejected)
	site := team(1, 1, func(x *exchange) {
		reject(x)
		started.Store(x.elapsed > 0)
		triesNext.Store(x.canary && x.path != savePath && rejected.Load() < 5)
	})
	user := site.rewrite
	site.rewrite = func(r *request, page string, random *rand.Rand) {
		user(r, page, random)
		switch {
		case triesNext.Swap(false):
			r.method, r.path = http.MethodPost, savePath
		case started.Load():
			r.method, r.path = http.MethodGet, "/"
		}
	}
	return site
}

func TestWrongPasswordsInSeveralDrawsDoNotTripleTheWait(t *testing.T) {
	const firstSeed = 6 // it draws new cohorts between the attempts
	for i := range *siteSeeds {
		seed := firstSeed + i
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			site := smallSite(forgetfulUser(), seed)
			site.rate, site.before = 0.5, time.Minute
			site.run(t, func(_ *testing.T, s *simulation) {
				s.expect(15*time.Minute, promoted, "1 route with too few failures to decide")
			})
		})
	}
}
