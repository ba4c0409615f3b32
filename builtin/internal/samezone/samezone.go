// Package samezone is the built-in strategy that keeps calls in the caller's zone, and
// spills over to other zones as far as that zone is too small or failing. Package builtin
// registers it.
package samezone

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/dodona-project/dodona/plugins/strategy"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	"github.com/dodona-project/dodona/sdk/dona/plan"
	"github.com/dodona-project/dodona/sdk/plugin"
)

// Name is the plugin's name.
const Name = "same-zone"

// The plan is compiled again after refresh, and later for a large service, whose load
// costs more to read.
const (
	refresh             = 5 * time.Second
	refreshPerCandidate = 2 * time.Millisecond
)

// Config is what an operator can set.
type Config struct {
	MaxUtilization float64 `json:"max_utilization,omitempty" jsonschema:"exclusiveMinimum=0,maximum=1,description=utilization of a zone at which calls spill over; 0.8 by default"`
	MaxSkew        float64 `json:"max_skew,omitempty" jsonschema:"minimum=1,maximum=1000,description=multiple of the average load at which calls spill over while utilization is unknown; 2 by default"`
}

// Strategy implements the plugin.
type Strategy struct{}

// Configure accepts every configuration that fits the schema.
func (Strategy) Configure(context.Context, Config) error { return nil }

// Compile returns least connections, with shares for each zone that has callers or endpoints.
// Variants may be spread over the zones differently, so each can get shares of its own.
func (Strategy) Compile(ctx context.Context, req *pluginv1.CompileRequest) (*pluginv1.CompileReply, error) {
	config, _ := plugin.Config[Config](ctx)
	p := &donav1.Plan{Strategy: Name, Algorithm: donav1.Algorithm_ALGORITHM_LEAST_CONNECTIONS}
	if !strings.HasPrefix(req.GetScope(), "service/") {
		return &pluginv1.CompileReply{Plan: p}, nil
	}
	// Floating-point sums depend on the order, and plans must not.
	candidates := slices.SortedFunc(slices.Values(req.GetCandidates()), func(a, b *pluginv1.Candidate) int { return cmp.Compare(a.Id, b.Id) })
	byVariant := map[string][]*pluginv1.Candidate{} // "" has all
	for _, c := range candidates {
		if regions := req.GetAllowedRegions(); len(regions) == 0 || slices.Contains(regions, c.Region) {
			if byVariant[""] = append(byVariant[""], c); c.Variant != "" {
				byVariant[c.Variant] = append(byVariant[c.Variant], c)
			}
		}
	}
	demand := demandShares(req)
	// If there are too many plans, the busiest zones get theirs.
	callers := slices.SortedFunc(maps.Keys(demand), func(a, b string) int { return cmp.Or(cmp.Compare(demand[b], demand[a]), cmp.Compare(a, b)) })
	for _, variant := range slices.Sorted(maps.Keys(byVariant)) {
		if variant != "" && len(byVariant[variant]) == len(byVariant[""]) {
			continue
		}
		zones := newZones(config, byVariant[variant], demand)
		for _, caller := range callers {
			if caller == "" || len(p.ZonePlans) == strategy.MaxZonePlans {
				continue
			}
			shares := steady(plan.ForZone(req.GetPrevious(), caller, variant).GetGroupWeights(), zones.shares(caller, demand[caller]))
			if !maps.Equal(shares, plan.ForZone(p, caller, variant).GetGroupWeights()) {
				p.ZonePlans = append(p.ZonePlans, &donav1.ZonePlan{Zone: caller, Variant: variant, GroupWeights: shares})
			}
		}
	}
	// Demand changes the order of callers, which alone must not change the plan.
	slices.SortFunc(p.ZonePlans, func(a, b *donav1.ZonePlan) int {
		return cmp.Or(cmp.Compare(a.Zone, b.Zone), cmp.Compare(a.Variant, b.Variant))
	})
	return &pluginv1.CompileReply{Plan: p, RefreshAfter: durationpb.New(refresh + time.Duration(len(candidates))*refreshPerCandidate)}, nil
}

// steady keeps the previous shares unless they give some zone a tenth more than it should
// now get, so that noise in the load does not produce snapshots.
func steady(previous, next map[string]uint32) map[string]uint32 {
	var total uint32
	for zone, share := range previous {
		if next[zone] == 0 || share > next[zone]+next[zone]/10+whole/200 {
			return next
		}
		total += share
	}
	if total < whole/2 { // there are none, or they are another strategy's
		return next
	}
	return previous
}
