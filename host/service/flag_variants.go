package service

import (
	"cmp"
	"slices"

	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// VariantAvailability decides which of a service's variants a routing flag can send requests to.
type VariantAvailability struct {
	head        statev1.ServiceHead
	regions     []string // that the residency policy allows
	quarantined []*statev1.QuarantinedVariant
}

// LoadVariantAvailability reads the state of a service's variants.
func LoadVariantAvailability(tx store.ReadTx, p *Plane, service string) (*VariantAvailability, error) {
	a := &VariantAvailability{}
	_, headErr := stored.Load(tx, headKey(service), &a.head)
	policy, policyErr := p.Policy(tx, service)
	quarantine, err := p.Quarantined(tx, service)
	a.regions, a.quarantined = policy.GetResidency().GetAllowedRegions(), quarantine.GetVariants()
	return a, cmp.Or(headErr, policyErr, err)
}

// Unavailable returns a flag's FlagDetail.UnavailableVariants. For a disabled flag, they are those
// that it would select once it is enabled.
func (a *VariantAvailability) Unavailable(f *donav1.FlagRule) map[string]string {
	if !flagrule.Routes(f) {
		return nil
	}
	enabled := &donav1.FlagRule{
		RolloutPercent: f.RolloutPercent, RolloutFraction: f.RolloutFraction, RolloutVariant: f.RolloutVariant, Targeting: f.Targeting,
	}
	reasons := map[string]string{}
	for _, variant := range flagrule.Selects(enabled) {
		_, quarantined := slices.BinarySearchFunc(a.quarantined, variant, byVariant)
		switch {
		case quarantined:
			reasons[variant] = "is quarantined"
		case count(&a.head, variant, a.regions) == 0:
			reasons[variant] = "has no eligible endpoint"
		}
	}
	return reasons
}
