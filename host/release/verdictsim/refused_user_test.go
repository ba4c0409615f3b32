package verdictsim

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/release/summary"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A lostAccess is a site with two identical versions, whose twelve users each save their own project.
// The first user who moves to the canary loses access to it, and keeps trying.
type lostAccess struct {
	status             int
	from               time.Duration // into the rollout
	ownRoutes          bool          // the projects have names instead of IDs, so no other user has that route
	step, evidenceWait uint32
}

func (c lostAccess) scenario(seed uint64) scenario {
	var refused atomic.Pointer[int]
	site := release{
		rewrite: func(r *request, _ string, random *rand.Rand) {
			*r = request{client: random.IntN(12), method: http.MethodGet, path: "/", status: 200, bytes: 2000, latency: 40 * time.Millisecond}
			switch user, kind := refused.Load(), random.IntN(3); {
			case kind == 0:
				return
			case kind == 1 && user != nil:
				r.client = *user
			}
			r.method, r.path = http.MethodPut, fmt.Sprint("/projects/", r.client)
			if c.ownRoutes {
				r.path = fmt.Sprintf("/projects/plan-%c", 'a'+r.client)
			}
		},
		respond: func(x *exchange) {
			moved := x.canary && x.lastPage == stable
			if moved && x.elapsed >= c.from {
				refused.CompareAndSwap(nil, new(x.client))
			}
			if user := refused.Load(); user != nil && *user == x.client && x.method == http.MethodPut {
				x.status = cmp.Or(c.status, x.status)
			}
		},
	}
	return scenario{trace: steady, rate: 3, seed: seed, before: time.Minute, release: site, settings: func(r *donav1.StartRolloutRequest) {
		r.Schedule, r.Steps = nil, []uint32{50, 100}
		r.StepSeconds, r.EvidenceWaitSeconds = c.step, c.evidenceWait
	}}
}

func TestOneUsersRefusalsDelayNothing(t *testing.T) {
	for name, c := range map[string]lostAccess{
		"with evidence_wait":    {status: http.StatusForbidden, step: 30, evidenceWait: 120},
		"without evidence_wait": {status: http.StatusForbidden, step: 30},
		"a deleted project":     {status: http.StatusNotFound, step: 30, evidenceWait: 120},
		"the route's only user": {status: http.StatusForbidden, step: 30, evidenceWait: 120, ownRoutes: true, from: 150 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range *siteSeeds {
				healthy := c
				healthy.status = 0
				var usual time.Duration
				healthy.scenario(seed).run(t, func(_ *testing.T, s *simulation) {
					s.expect(time.Hour, promoted, "")
					usual = time.Since(s.started)
				})
				c.scenario(seed).run(t, func(t *testing.T, s *simulation) {
					noticed := false
					status := s.replayWhile(time.Hour, func() bool {
						incidents := s.rollouts.Incidents()
						noticed = noticed || len(incidents) > 0
						if summary.CountUrgent(incidents) > 0 {
							t.Fatalf("seed %d: the alarm is more than a notice: %v", seed, incidents)
						}
						return s.latest().Record.EndedMs == 0
					})
					if took := time.Since(s.started); status.State != promoted || took > usual+5*time.Second {
						t.Errorf("seed %d: %s after %s, and promoted after %s without the refusals", seed, status.State, took, usual)
					}
					if !noticed || !strings.Contains(status.Reason, "not proven: ") {
						t.Errorf("seed %d: noticed = %t, and the reason is %q", seed, noticed, status.Reason)
					}
				})
			}
		})
	}
}

// Only one of these users has saved on the canary when the last step would end.
func TestRouteThatMayRefuseEveryoneIsAwaited(t *testing.T) {
	c := smallSite(team(5, 3, breaks(savePath, http.StatusNotFound, new(atomic.Int64))), 4)
	c.before = 6 * time.Minute
	c.run(t, func(_ *testing.T, s *simulation) { s.expect(time.Hour, rolledBack, "returned 404") })
}
