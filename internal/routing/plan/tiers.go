package plan

import (
	"maps"
	"slices"
)

// newTiers returns a round robin over the lowest tier that spills over into the
// next one when it has no room: when each of its candidates was tried. Tiers
// without a candidate that has a share are none.
func newTiers(tierOf map[string]uint32, candidates []Candidate, shares []uint64, start uint64) *Picker {
	members := map[uint32][]int{}
	for i, c := range candidates {
		if shares[i] > 0 {
			tier := tierOf[c.Group]
			members[tier] = append(members[tier], i)
		}
	}
	var top *Picker
	tiers := slices.Sorted(maps.Keys(members))
	for _, tier := range slices.Backward(tiers) {
		inside := make([]uint64, len(shares))
		for _, i := range members[tier] {
			inside[i] = shares[i]
		}
		reduce(inside)
		k := newPicker(candidates, inside)
		k.spill = top
		k.turn(start)
		top = k
	}
	if top == nil {
		top = &Picker{}
		top.turn(start)
	}
	return top
}

// Find returns a matching candidate that is not ejected and could be used instead of the one
// with the ID chosen. It must have a share in the same or a preferred tier, or be in another
// zone of a zone's plan. load is nil if there is none.
func (k *Picker) Find(chosen string, matches func(id string) bool) (index int, load *Load) {
	for _, tier := range [...]*Picker{k, k.remote} {
		for ; tier != nil; tier = tier.spill {
			if at := slices.IndexFunc(tier.ids, matches); at >= 0 && !tier.slots[at].load.Ejected() {
				return int(tier.slots[at].index), tier.slots[at].load
			}
			if slices.Contains(tier.ids, chosen) {
				break
			}
		}
	}
	return 0, nil
}
