package digest

import (
	"encoding/binary"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// EndpointItem returns the item hash of one endpoint.
func EndpointItem(e *donav1.Endpoint) [Size]byte {
	var stack [256]byte
	return Item(KindEndpoint, e.GetId(), AppendEndpoint(stack[:0], e))
}

// WeightItem returns the item hash of the variant weight at index. The index is hashed too,
// because the order of the weights determines which buckets each variant gets.
func WeightItem(index uint32, w *donav1.VariantWeight) [Size]byte {
	var stack [160]byte
	id := binary.BigEndian.AppendUint32(stack[:0], index)
	id = append(id, w.GetVariant()...)
	var bytes [160]byte
	return Item(KindWeight, string(id), AppendWeight(bytes[:0], w))
}

// FlagItem returns the item hash of one flag rule.
func FlagItem(f *donav1.FlagRule) [Size]byte {
	return Item(KindFlag, f.GetFlag(), AppendFlag(nil, f))
}

// ResidencyItem returns the item hash of a residency policy. ok is false if it is nil or empty.
func ResidencyItem(r *donav1.ResidencyPolicy) (item [Size]byte, ok bool) {
	b := AppendResidency(nil, r)
	if len(b) == 0 {
		return item, false
	}
	return Item(KindResidency, "", b), true
}

// PlanItem returns the item hash of a plan, excluding its generation. ok is false if p is nil.
func PlanItem(p *donav1.Plan) (item [Size]byte, ok bool) {
	if p == nil {
		return item, false
	}
	return Item(KindPlan, "", AppendPlan(nil, p)), true
}

// QuarantinedItem returns the item hash of one quarantined variant.
func QuarantinedItem(variant string) [Size]byte {
	return Item(KindQuarantined, variant, nil)
}
