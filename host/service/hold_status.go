package service

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// holdWarnings names the variants that are held with nothing planned for them, or those that keep
// a service from holding new ones. reply must already have the deployments.
func (p *Plane) holdWarnings(tx store.ReadTx, c *donav1.ConfigSnapshot, history *statev1.VariantHistory, reply *donav1.StatusReply) ([]string, error) {
	running := slices.Sorted(maps.Keys(servingVariants(c)))
	if len(c.Weights) == 0 {
		hold, err := p.HoldSetting(tx, c.Service)
		if err != nil || hold != nil || len(running) < 2 {
			return nil, err
		}
		return []string{fmt.Sprintf("%d variants (%s) share the traffic without weights, and so will a new one: set weights with dona rollout weights",
			len(running), strings.Join(running[:min(len(running), maxListedProblems)], ", "))}, nil
	}
	if slices.ContainsFunc(reply.Deployments, func(d *donav1.Deployment) bool { return d.State == donav1.Deployment_STATE_WAITING }) {
		return nil, nil
	}
	stable := slices.MaxFunc(c.Weights, func(a, b *donav1.VariantWeight) int { return cmp.Compare(a.Weight, b.Weight) })
	var warnings []string
	for _, variant := range running {
		if isHeld(c, history, variant) && len(warnings) < maxListedProblems {
			warnings = append(warnings, fmt.Sprintf(
				"variant %s is held and gets no traffic: run dona rollout start %s --canary %[1]s --stable %[3]s, or set weights with dona rollout weights",
				variant, c.Service, stable.Variant))
		}
	}
	return warnings, nil
}

// isHeld reports whether no weight, flag, or past or planned rollout names a variant.
func isHeld(c *donav1.ConfigSnapshot, history *statev1.VariantHistory, variant string) bool {
	weighted := slices.ContainsFunc(c.Weights, func(w *donav1.VariantWeight) bool { return w.Variant == variant })
	flagged := slices.ContainsFunc(c.Flags, func(f *donav1.FlagRule) bool {
		return flagrule.Routes(f) && slices.Contains(flagrule.Selects(f), variant)
	})
	known := slices.ContainsFunc(history.Variants, func(v *statev1.VariantRecord) bool {
		planned := v.Stage != statev1.VariantRecord_STAGE_UNSPECIFIED || v.Rolling
		return v.Variant == variant && (planned || v.Outcome != donav1.VariantStatus_OUTCOME_UNSPECIFIED)
	})
	return !weighted && !flagged && !known
}
