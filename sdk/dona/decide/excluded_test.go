package decide_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"
	"pgregory.net/rapid"

	"github.com/dodona-project/dodona/internal/routing/plan"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

func TestAPlanThatExcludesAVariant(t *testing.T) {
	const (
		endpoints = `endpoints {id: "old" variant: "v1" region: "eu" zone: "eu-1" lb_weight: 100}
			endpoints {id: "new" variant: "v2" region: "us" zone: "us-1" lb_weight: 100} `
		withoutNew = `plan {algorithm: ALGORITHM_ROUND_ROBIN weights {key: "new" value: 0}} `
		withoutOld = `plan {algorithm: ALGORITHM_ROUND_ROBIN group_weights {key: "us-1" value: 1}} `
		split      = `weights {variant: "v2" weight: 25 under_analysis: true} weights {variant: "v1" weight: 75} `
		gated      = `weights {variant: "v2" under_analysis: true} weights {variant: "v1" weight: 100} `
		promoted   = `weights {variant: "v2" weight: 100} `
		standby    = `weights {variant: "v1" standby: true} `
		rollout    = `last_resort {canary: "v2"} `
		on         = `last_resort {} `
	)
	for name, c := range map[string]struct {
		snapshot string
		regions  []string
		want     string // the endpoints that serve, or "error"
	}{
		"the canary":                        {withoutNew + split + rollout, nil, "old"},
		"the canary, without a last resort": {withoutNew + split, nil, "old"},
		"stable keeps its share":            {withoutOld + split + rollout, nil, "new old"},
		"the promoted variant":              {withoutNew + promoted + standby + on, nil, "old"},
		"it has no standby":                 {withoutNew + promoted + on, nil, "new"},
		"another variant comes first":       {withoutNew + promoted + `last_resort {variants: "v1"}`, nil, "old"},
		"the last resort is off":            {withoutNew + promoted, nil, "error"},
		"the other is quarantined":          {withoutNew + `quarantined_variants: "v1" ` + on, nil, "new"},
		"the request's region":              {withoutNew + split + rollout, []string{"us"}, "new"},
		"a canary before its first step":    {withoutNew + gated + rollout, []string{"us"}, "error"},
		"a flag's variant": {withoutNew + gated + rollout + `flags {flag: "f" rollout_percent: 100 rollout_variant: "v2"}`,
			nil, "old"},
		"before an unhealthy endpoint": {withoutNew + promoted +
			`last_resort {endpoints {cause: CAUSE_UNHEALTHY endpoint {id: "ill" variant: "v2" lb_weight: 100}}}`, nil, "new"},
	} {
		s := &donav1.ConfigSnapshot{}
		if err := prototext.Unmarshal([]byte(endpoints+c.snapshot), s); err != nil {
			t.Fatal(err)
		}
		p, err := decide.Compile(s, nil)
		if err != nil {
			t.Fatal(err)
		}
		var served []string
		for i := range 100 {
			res := p.Decide(&decide.Request{Unit: fmt.Sprint("user-", i), Regions: c.regions})
			if res.Err != nil {
				served = append(served, "error")
			} else {
				served = append(served, p.Endpoint(res.Endpoint).ID)
			}
		}
		slices.Sort(served)
		if got := strings.Join(slices.Compact(served), " "); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

var someZones = rapid.SampledFrom([]string{"", "a", "b", "c"})

// drawShares returns weights that often leave endpoints or zones without traffic.
func drawShares(t *rapid.T) (byID, byZone map[string]uint32) {
	shares := rapid.SampledFrom([]uint32{0, 0, 1, 100})
	ids := rapid.SampledFrom([]string{"e0", "e1", "e2", "e3", "e4", "e5", "e6", "e7"})
	return rapid.MapOf(ids, shares).Draw(t, "weights"), rapid.MapOfN(someZones, shares, 0, 2).Draw(t, "group_weights")
}

// drawPlannedSnapshot adds zones, a plan with weights and the last resort to drawSnapshot.
func drawPlannedSnapshot(t *rapid.T) *donav1.ConfigSnapshot {
	s := drawSnapshot(t)
	for _, e := range s.Endpoints {
		e.Zone = someZones.Draw(t, "zone")
	}
	for _, w := range s.Weights {
		w.Standby = w.Weight == 0 && rapid.Bool().Draw(t, "standby")
	}
	s.LastResort = &donav1.LastResort{}
	if len(s.Weights) > 1 && rapid.Bool().Draw(t, "rollout") {
		s.Weights[0].UnderAnalysis = true
		s.LastResort.Canary = s.Weights[0].Variant
	}
	if s.Plan == nil {
		s.Plan = &donav1.Plan{Algorithm: donav1.Algorithm_ALGORITHM_ROUND_ROBIN}
	}
	s.Plan.Weights, s.Plan.GroupWeights = drawShares(t)
	if s.Plan.Algorithm == donav1.Algorithm_ALGORITHM_TIERED {
		s.Plan.GroupTiers = rapid.MapOf(someZones, rapid.Uint32Range(0, 2)).Draw(t, "tiers")
	}
	for range rapid.IntRange(0, 2).Draw(t, "zone_plans") {
		z := &donav1.ZonePlan{Zone: someZones.Draw(t, "caller"), Variant: rapid.SampledFrom([]string{"", "v1", "v2"}).Draw(t, "of")}
		z.Weights, z.GroupWeights = drawShares(t)
		s.Plan.ZonePlans = append(s.Plan.ZonePlans, z)
	}
	return s
}

// eligibleEndpoints returns the endpoints that residency and quarantine allow, and those of them
// whose variant is part of the split.
func eligibleEndpoints(s *donav1.ConfigSnapshot, req *decide.Request) (allowed, inSplit []*donav1.Endpoint) {
	in := func(regions []string, region string) bool {
		return len(regions) == 0 || region != "" && slices.Contains(regions, region)
	}
	for _, e := range s.Endpoints {
		resident := in(s.Residency.AllowedRegions, e.Region) && in(req.Regions, e.Region)
		if !resident || e.LbWeight == 0 || slices.Contains(s.QuarantinedVariants, e.Variant) {
			continue
		}
		allowed = append(allowed, e)
		listed := func(w *donav1.VariantWeight) bool { return w.Variant == e.Variant && (w.Weight > 0 || w.Standby) }
		if len(s.Weights) == 0 || slices.ContainsFunc(s.Weights, listed) {
			inSplit = append(inSplit, e)
		}
	}
	return allowed, inSplit
}

// A request that fails over until no endpoint is left must reach every eligible one, and no other.
func TestNoPlanFailsARequestOrBreaksResidency(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		for range 20 {
			checkPlannedRequest(t)
		}
	})
}

func checkPlannedRequest(t *rapid.T) {
	s := drawPlannedSnapshot(t)
	p, err := decide.CompileForZone(s, nil, someZones.Draw(t, "own zone"))
	if err != nil {
		t.Fatal(err)
	}
	req := &decide.Request{
		Unit:    rapid.SampledFrom([]string{"", "user-1", "user-2", "user-3"}).Draw(t, "unit"),
		Regions: rapid.SliceOfN(someRegions, 0, 2).Draw(t, "regions"),
	}
	allowed, inSplit := eligibleEndpoints(s, req)
	res := p.Decide(req)
	if res.Err != nil && len(inSplit) > 0 {
		t.Fatalf("%v, although %s is eligible", res.Err, inSplit[0].Id)
	}

	// Outside a rollout, an endpoint with a share comes before one without.
	hasShare := func(e *donav1.Endpoint) bool { return plan.WeightsOf(s.Plan, e) > 0 }
	mustHaveShare := s.LastResort.Canary == "" && slices.ContainsFunc(inSplit, hasShare)
	withoutZonePlans := len(s.Plan.ZonePlans) == 0
	if mustHaveShare && withoutZonePlans && !hasShare(s.Endpoints[res.Endpoint]) {
		t.Fatalf("the plan excludes %s, and allows another endpoint", p.Endpoint(res.Endpoint).ID)
	}

	for res.Err == nil {
		e := s.Endpoints[res.Endpoint]
		if !slices.Contains(allowed, e) || slices.Contains(req.Tried, e.Id) {
			t.Fatalf("picked %v after %v", e, req.Tried)
		}
		req.Tried = append(req.Tried, e.Id)
		res = p.Failover(req, e.Variant, false)
	}
	for _, e := range inSplit {
		if !slices.Contains(req.Tried, e.Id) {
			t.Fatalf("the request failed after %v, although %s is eligible", req.Tried, e.Id)
		}
	}
}
