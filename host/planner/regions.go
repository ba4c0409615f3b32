package planner

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/internal/routing/spill"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// Region plans have the limits of a plugin's zone plans. Callers beyond them have no preference.
const (
	maxRegionPlans     = 128
	maxRegionPlanBytes = 256 << 10
)

// Locality asks for a plan that keeps calls in their caller's region.
type Locality struct {
	Regions       *regions.Table
	CrossBoundary bool              // the service is exempt from boundaries
	Callers       map[string]uint64 // recent calls, by their caller's region
}

// regionPlans returns the shares of each region's callers, to be added to a plan. There are none if
// that plan has preferences of its own, because a user's plugin has replaced the default one.
func (in Input) regionPlans(to, previous *donav1.Plan) (plans []*donav1.ZonePlan) {
	l := in.Locality
	if l == nil || hasPreferences(to) {
		return nil
	}
	boundaries := []string{""}
	if !l.CrossBoundary {
		boundaries = append(l.Regions.Boundaries(), "")
	}
	// A boundary's callers can spill only inside it, so the capacity elsewhere must not count for them.
	for _, boundary := range boundaries {
		req := in.byRegion(boundary)
		if !spansRegions(req.Candidates) {
			continue
		}
		req.Previous = &donav1.Plan{ZonePlans: previous.GetRegionPlans()}
		plans = append(plans, spill.Plans(req, spill.Options{MaxPlans: maxRegionPlans - len(plans), Wanted: func(region string) bool {
			return l.Regions.Get(region) != nil && (l.CrossBoundary || l.Regions.BoundaryOf(region) == boundary)
		}})...)
	}
	size := 0
	for i, p := range plans {
		size += proto.Size(p)
		if size > maxRegionPlanBytes {
			return plans[:i]
		}
	}
	return plans
}

// byRegion returns the endpoints that a boundary's callers may use, and those callers, with regions as
// their zones. The empty boundary has all of both.
func (in Input) byRegion(boundary string) *pluginv1.CompileRequest {
	inside := func(region string) bool { return boundary == "" || in.Locality.Regions.BoundaryOf(region) == boundary }
	req := &pluginv1.CompileRequest{CallerZones: map[string]uint64{}}
	for _, c := range in.Candidates {
		allowed := len(in.AllowedRegions) == 0 || slices.Contains(in.AllowedRegions, c.Region)
		if allowed && inside(c.Region) {
			c = proto.CloneOf(c)
			c.Group = c.Region
			req.Candidates = append(req.Candidates, c)
		}
	}
	for region, calls := range in.Locality.Callers {
		if inside(region) {
			req.CallerZones[region] = calls
		}
	}
	return req
}

func spansRegions(candidates []*pluginv1.Candidate) bool {
	return slices.ContainsFunc(candidates, func(c *pluginv1.Candidate) bool { return c.Region != candidates[0].Region })
}

func hasPreferences(p *donav1.Plan) bool {
	return len(p.GetWeights())+len(p.GetGroupWeights())+len(p.GetGroupTiers())+len(p.GetZonePlans()) > 0
}
