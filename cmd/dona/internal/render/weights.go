package render

import (
	"fmt"
	"math"
	"slices"
	"strconv"

	"github.com/dodona-project/dodona/internal/routing/plan"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// planWeights returns the LB WEIGHT of each endpoint that is not draining, by its ID. If the plan
// weights zones, no single weight describes an endpoint, so it shows the share of the requests.
func planWeights(c *donav1.ConfigSnapshot) map[string]string {
	p := c.GetPlan()
	weights := map[string]string{}
	for _, endpoints := range balancedTogether(c) {
		candidates := make([]plan.Candidate, len(endpoints))
		for i, e := range endpoints {
			candidates[i] = plan.Candidate{ID: e.GetId(), Group: e.GetZone(), Weight: e.GetLbWeight()}
		}
		for i, fraction := range plan.Split(p, candidates) {
			e := endpoints[i]
			switch weight := plan.WeightsOf(p, e); {
			case weight > 0 && fraction == 0:
				weights[e.GetId()] = fmt.Sprintf("backup (tier %d)", p.GetGroupTiers()[e.GetZone()])
			case len(p.GetGroupWeights()) > 0:
				weights[e.GetId()] = Percent(uint32(math.Round(10_000 * fraction)))
			default:
				weights[e.GetId()] = strconv.FormatUint(uint64(weight), 10)
			}
		}
	}
	return weights
}

// balancedTogether groups the endpoints among which a plan chooses: those of each variant, or all
// of them if the service has no split.
func balancedTogether(c *donav1.ConfigSnapshot) map[string][]*donav1.Endpoint {
	groups := map[string][]*donav1.Endpoint{}
	for _, e := range c.GetEndpoints() {
		variant := ""
		if len(c.GetWeights()) > 0 {
			variant = e.GetVariant()
		}
		if e.GetLbWeight() > 0 {
			groups[variant] = append(groups[variant], e)
		}
	}
	return groups
}

// zoneWeightsNote names the callers to which the table's weights do not apply.
func (s Style) zoneWeightsNote(p *donav1.Plan) []string {
	var zones []string
	for _, z := range p.GetZonePlans() {
		zones = append(zones, z.GetZone())
	}
	if len(zones) == 0 {
		return nil
	}
	slices.Sort(zones)
	return []string{s.Dim("the strategy has other weights for callers in " + list(slices.Compact(zones), "") + " (use --json to list them)")}
}
