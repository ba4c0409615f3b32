package servicecmd

import (
	"cmp"
	"slices"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// showStable prints an empty line before the first release, so that one script covers that too.
func showStable(a *cliapp.App, c *cliapp.Conn, service string) error {
	reply, err := c.StatusIfExists(service)
	if err != nil {
		return err
	}
	name := stableVariant(reply)
	return a.PrintResult(map[string]string{"stable_variant": name}, render.Clean(name))
}

// stableVariant returns the variant that the next release replaces, even if it is down.
func stableVariant(reply *donav1.StatusReply) string {
	rollout, config := reply.GetRollout(), reply.GetConfig()
	if rollout != nil && !render.Ended(rollout.GetState()) {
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
