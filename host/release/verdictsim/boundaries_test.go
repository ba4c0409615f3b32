package verdictsim

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/session"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// The regions eu and ch are boundaries of the same names, and us is in none.
var (
	portOf       = map[string]string{"eu": "1", "ch": "2", "us": "3"}
	regionByPort = map[string]string{"1": "eu", "2": "ch", "3": "us"}
	everywhere   = []string{"eu", "ch", "us"}
)

// layout has the regions of the endpoints, and those of the proxies, which have equal traffic.
type layout struct {
	stable, canary, callers []string

	local     bool // the default strategy applies; otherwise calls spread over the regions, as with any other
	unbounded bool // no region is in a boundary
}

func canaryInEU(callers ...string) *layout {
	return &layout{stable: everywhere, canary: []string{"eu"}, callers: callers}
}

func (s *simulation) proxyRegions() []string {
	if s.layout != nil {
		return s.layout.callers
	}
	return slices.Repeat([]string{"eu"}, cmp.Or(s.proxyCount, 2))
}

func (s *simulation) applyLayout() {
	if s.layout == nil {
		return
	}
	for _, name := range everywhere {
		region := &donav1.Region{Name: name}
		if name != "us" && !s.layout.unbounded {
			region.Boundary = name
		}
		must(s.t, s.store.Update(s.t.Context(), store.Hard, func(tx store.Tx) error {
			table, err := regions.Load(tx)
			must(s.t, err)
			table, err = table.With(name, region, tx.Now())
			must(s.t, err)
			return table.Save(tx, false)
		}))
	}
	s.runIn(stable, s.layout.stable...)
	s.runIn(canary, s.layout.canary...)
	s.stopEndpoint(stable)
	s.stopEndpoint(canary)
	if s.layout.local {
		s.runPlanner()
	}
}

func (s *simulation) runIn(variant string, regions ...string) {
	for _, region := range regions {
		s.register(&donav1.EndpointHeartbeat{EndpointId: variant + "-" + region, Address: variant + ":" + portOf[region], Variant: variant, Region: region})
	}
}

func (s *simulation) stopEndpoint(id string) {
	must(s.t, s.store.Update(s.t.Context(), store.Soft, func(tx store.Tx) error {
		return s.plane.Ended(tx, &statev1.Lease{Scope: web, Id: id}, session.Goodbye)
	}))
}

// unequalRegions have faults of their own, on both versions.
var unequalRegions = map[string]func(*exchange){
	"distance": func(x *exchange) {
		if x.region != x.from {
			x.latency += 400 * time.Millisecond
		}
	},
	"eu is slow": func(x *exchange) {
		if x.region == "eu" {
			x.latency *= 8
		}
	},
	"only eu is fast": func(x *exchange) {
		if x.region != "eu" {
			x.latency *= 8
		}
	},
	"eu fails 20%":        func(x *exchange) { x.failIf(x.region == "eu" && x.dice < 0.2) },
	"eu fails 8%":         func(x *exchange) { x.failIf(x.region == "eu" && x.dice < 0.08) },
	"a route fails in eu": func(x *exchange) { x.failIf(x.region == "eu" && x.path == "/search") },
	"eu callers lack a page": func(x *exchange) {
		if x.from == "eu" && strings.HasPrefix(x.path, "/products/") {
			x.status = 404
		}
	},
}

func relativeErrors(r *donav1.StartRolloutRequest) {
	r.CompareStable, r.Schedule = true, r.Schedule[1:]
}
func relativeLatency(r *donav1.StartRolloutRequest) { r.MaxLatencyRatio, r.LatencyPercentile = 2, 90 }

// inCurrentStep counts the calls around a change of step for the new step. Otherwise compare_stable
// compares those few separately, and a chance failure among them holds the step in any region.
func inCurrentStep(call *donav1.CallOutcome) { call.ConfigVersion = math.MaxInt64 }

// waitsForBoundary reports whether the rollout has passed every step that it can without one.
func (s *simulation) waitsForBoundary() bool {
	reason := s.detail().Status.Reason
	return strings.HasSuffix(reason, "boundary ch, so the step to 100% waits") && strings.Count(reason, "MISSING") == 1
}

func TestUnequalPlacementCausesNoRollback(t *testing.T) {
	for name, c := range map[string]struct {
		scenario
		regions string
	}{
		"compare/distance":        {regions: "distance"},
		"compare/slow":            {regions: "eu is slow"},
		"compare/slow later":      {regions: "only eu is fast"},
		"compare/errors":          {regions: "eu fails 20%"},
		"compare/a route":         {regions: "a route fails in eu"},
		"compare/other pages":     {regions: "eu callers lack a page"},
		"compare/without cookies": {scenario{notSticky: true}, "eu fails 20%"},
		"compare/outside callers": {scenario{layout: canaryInEU("ch", "us", "us")}, "eu fails 20%"},
		"compare_stable":          {scenario{gate: "threshold", settings: relativeErrors, reports: inCurrentStep}, "eu fails 20%"},
		"ratio/slow":              {scenario{settings: relativeLatency, layout: canaryInEU("eu", "ch", "ch", "ch", "ch", "ch")}, "eu is slow"},
		"ratio/slow later":        {scenario{settings: relativeLatency}, "only eu is fast"},
		"ratio/distance":          {scenario{settings: relativeLatency}, "distance"},
	} {
		t.Run(name, func(t *testing.T) {
			settings := c.settings
			c.settings = func(r *donav1.StartRolloutRequest) {
				r.StandbySeconds = new(uint32(120))
				if settings != nil {
					settings(r)
				}
			}
			c.release, c.before, c.rate = release{respond: unequalRegions[c.regions]}, time.Minute, 15
			c.layout = cmp.Or(c.layout, canaryInEU("eu", "ch", "us", "us"))
			c.run(t, func(t *testing.T, s *simulation) {
				for !s.waitsForBoundary() {
					if status := s.replay(10 * time.Second); status.EndedUnix != 0 || time.Since(s.started) > 40*time.Minute {
						t.Fatalf("after %s: %s: %s", time.Since(s.started), status.State, status.Reason)
					}
				}
				s.runIn(canary, "ch", "us")
				s.expect(40*time.Minute, promoted, "")
				s.sendTraffic(3*time.Minute, s.promotionStands)
				t.Logf("after %s and %d holds: %s", time.Since(s.started), s.count(rollout.Held), s.variant(stable).Reason)
				if !s.promotionStands() {
					t.Fatalf("the promotion was undone: %s", s.detail().Status.Reason)
				}
			})
		})
	}
}

// Both versions run in both regions, but only a tenth of stable's endpoints are in the one that fails.
func TestUnequalCapacityProvesNothing(t *testing.T) {
	c := scenario{release: release{respond: unequalRegions["eu fails 20%"]}, before: time.Minute, rate: 15}
	c.layout = &layout{stable: []string{"eu"}, canary: []string{"eu", "us"}, callers: []string{"us"}}
	c.history = func(s *simulation) {
		for i := range 9 {
			s.register(&donav1.EndpointHeartbeat{EndpointId: fmt.Sprint("us-", i), Address: fmt.Sprint(stable, ":", 30+i), Variant: stable, Region: "us"})
		}
		s.sendTraffic(time.Minute, always)
	}
	c.run(t, func(_ *testing.T, s *simulation) { s.expect(40*time.Minute, promoted, "") })
}

func TestRehearsalComparesWithinARegion(t *testing.T) {
	missingInEU := release{respond: func(x *exchange) {
		if x.region == "eu" && x.path == "/cart" {
			x.status = 404
		}
	}}
	c := scenario{release: missingInEU, rehearse: true, before: time.Minute, layout: canaryInEU("ch")}
	c.run(t, func(_ *testing.T, s *simulation) {
		s.expect(time.Minute, donav1.RolloutStatus_STATE_PROGRESSING, "^step ")
	})
}

// In an upgrade in place, no caller reaches both versions in one region.
func TestUpgradeInPlaceCausesNoRollback(t *testing.T) {
	for _, name := range []string{"distance", "eu is slow", "eu fails 8%"} {
		t.Run(name, func(t *testing.T) {
			c := scenario{release: release{respond: unequalRegions[name]}, settings: relativeLatency, before: time.Minute}
			c.layout = &layout{stable: []string{"ch", "us"}, canary: []string{"eu"}, callers: everywhere}
			c.run(t, func(_ *testing.T, s *simulation) {
				s.expect(5*time.Minute, donav1.RolloutStatus_STATE_PROGRESSING, "v2 has no endpoint in boundary ch, so the step to 100% waits")
				s.runIn(canary, "ch")
				s.stopEndpoint(stable + "-ch")
				// If both pollers are in eu, their route has never worked and now has server errors. The last
				// step then lasts for the whole evidence_wait.
				s.expect(11*time.Minute, promoted, "")
			})
		})
	}
}

// After the promotion, the standby remains only in a region that lacks a fault of both versions.
func TestStandbyInAnotherRegionProvesNothing(t *testing.T) {
	t.Run("standby", func(t *testing.T) { testStandbyInAnotherRegion(t, scenario{settings: withStandby}) })
	t.Run("bake", func(t *testing.T) {
		testStandbyInAnotherRegion(t, scenario{settings: withBake, rehearse: true, before: time.Minute})
	})
}

func testStandbyInAnotherRegion(t *testing.T, c scenario) {
	c.layout = &layout{stable: everywhere, canary: everywhere, callers: []string{"eu", "us", "us"}}
	c.run(t, func(t *testing.T, s *simulation) {
		s.expect(15*time.Minute, promoted, "")
		s.stopEndpoint(stable + "-eu")
		s.release.respond = func(x *exchange) { x.failIf(x.region == "eu") }
		s.sendTraffic(5*time.Minute, s.promotionStands)
		if !s.promotionStands() {
			t.Fatalf("the promotion was undone: %s", s.detail().Status.Reason)
		}
		s.release.respond = onCanary(func(x *exchange) { x.failIf(true) })
		s.awaitSummary(8*time.Minute, "failed: v2 should be rolled back, but v1 cannot serve boundary eu")
	})
}

func TestBadCanaryInOneBoundaryIsRolledBack(t *testing.T) {
	for name, c := range map[string]struct {
		scenario
		callers []string
	}{
		"errors":               {scenario{release: named("fails 20%")}, everywhere},
		"one path":             {scenario{release: named("one path fails")}, everywhere},
		"latency":              {scenario{release: named("10 times slower")}, everywhere},
		"only outside callers": {scenario{release: named("fails 20%")}, []string{"ch", "us"}},
		"compare_stable":       {scenario{release: named("fails 20%"), gate: "threshold", settings: relativeErrors}, everywhere},
		"ratio":                {scenario{release: named("10 times slower"), gate: "sequential", settings: relativeLatency}, everywhere},
	} {
		t.Run(name, func(t *testing.T) {
			c.layout, c.before = canaryInEU(c.callers...), time.Minute
			c.run(t, func(t *testing.T, s *simulation) {
				status := s.expect(15*time.Minute, rolledBack, "")
				t.Logf("after %s: %s", time.Since(s.started), status.Reason)
			})
		})
	}
}

func TestBadCanaryInPlace(t *testing.T) {
	for name, c := range map[string]struct {
		release release
		reason  string
	}{
		"fails":          {release{respond: onCanary(func(x *exchange) { x.failIf(true) })}, "^deferred because v1 has no endpoint in boundary eu: .* recent requests failed on v2"},
		"fails at times": {named("fails 20%"), "^step .* recent requests failed on v2 where v1 cannot be compared; v1 has no endpoint in boundary eu"},
		"always 404":     {named("always 404"), "^deferred because v1 has no endpoint in boundary eu: .* not-found responses in .* on v2"},
	} {
		t.Run(name, func(t *testing.T) {
			inPlace := scenario{release: c.release, before: time.Minute, layout: &layout{stable: everywhere, callers: everywhere}}
			inPlace.run(t, func(_ *testing.T, s *simulation) {
				s.runIn(canary, "eu")
				s.stopEndpoint(stable + "-eu")
				s.expect(5*time.Minute, donav1.RolloutStatus_STATE_HOLDING, c.reason)
			})
		})
	}
}
