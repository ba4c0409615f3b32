package render

import (
	"cmp"
	"slices"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// StableVariant returns the variant that the next release replaces, even if it is down.
func StableVariant(reply *donav1.StatusReply) string {
	rollout, config := reply.GetRollout(), reply.GetConfig()
	if rollout != nil && !Ended(rollout.GetState()) {
		return rollout.GetStableVariant()
	}
	if bake := rollout.GetBake(); bake != nil { // its fallback may have the traffic for a test
		return bake.GetVariant()
	}
	weights := config.GetLastResort().GetWeights() // as they were before a failover
	if len(weights) == 0 {
		weights = config.GetWeights()
	}
	weights = slices.DeleteFunc(slices.Clone(weights), (*donav1.VariantWeight).GetStandby)
	if len(weights) > 0 {
		return slices.MaxFunc(weights, func(a, b *donav1.VariantWeight) int { return cmp.Compare(a.GetWeight(), b.GetWeight()) }).GetVariant()
	}
	var only string
	for _, e := range config.GetEndpoints() {
		if only != "" && only != e.GetVariant() {
			return ""
		}
		only = e.GetVariant()
	}
	return only
}
