package render

import (
	"strings"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// weightsInEffect returns the shares that callers use. A host that does not report them has only the weights.
func weightsInEffect(traffic *donav1.TrafficSplit, configured []*donav1.VariantWeight) (weights []*donav1.VariantWeight) {
	if traffic == nil {
		return configured
	}
	for _, s := range traffic.GetShares() {
		weights = append(weights, &donav1.VariantWeight{Variant: s.GetVariant(), Weight: s.GetBasisPoints() / 100, BasisPoints: s.GetBasisPoints()})
	}
	return weights
}

// overriddenWeights has a line with the configured weights, if the split in effect differs from them.
func overriddenWeights(traffic *donav1.TrafficSplit, configured []*donav1.VariantWeight) []string {
	inEffect := map[string]string{}
	for _, w := range weightsInEffect(traffic, configured) {
		inEffect[w.GetVariant()] = weightPercent(w)
	}
	differs := false
	var weights []string
	for _, w := range configured {
		share, listed := inEffect[w.GetVariant()]
		differs = differs || listed && share != weightPercent(w)
		weights = append(weights, Clean(w.GetVariant())+" "+weightPercent(w))
	}
	if !differs {
		return nil
	}
	return []string{"WEIGHT is the split in effect; the configured weights are " + strings.Join(weights, ", ")}
}

// boundarySplits has a line for each boundary whose callers get other shares than the rest.
func boundarySplits(traffic *donav1.TrafficSplit) (lines []string) {
	for _, boundary := range traffic.GetBoundaries() {
		var shares []string
		for _, s := range boundary.GetShares() {
			shares = append(shares, Clean(s.GetVariant())+" "+Percent(s.GetBasisPoints()))
		}
		lines = append(lines, "weights in boundary "+Clean(boundary.GetName())+": "+strings.Join(shares, ", "))
	}
	return lines
}
