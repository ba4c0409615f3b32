package plan

import (
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Split returns the fraction of the picks that the plan's weights and tiers give each candidate,
// when none has been tried. It ignores the zone plans, and the candidates need no Load.
func Split(p *donav1.Plan, candidates []Candidate) []float64 {
	weights := shares(p, candidates)
	picker := newPicker(candidates, weights)
	if p.GetAlgorithm() == tiered {
		picker = newTiers(p.GetGroupTiers(), candidates, weights, 0)
	}
	var total uint64
	for _, s := range picker.slots {
		total += s.weight
	}
	fractions := make([]float64, len(candidates))
	for _, s := range picker.slots {
		fractions[s.index] = float64(s.weight) / float64(total)
	}
	return fractions
}
