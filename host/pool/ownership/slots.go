package ownership

import (
	"cmp"
	"slices"
)

// reasonSlots is the reason for a drain that makes room on a full worker.
const reasonSlots = "the worker is at its proxy limit"

// healthy counts a worker's proxies of the upstream that are not unhealthy.
func (s *sharing) healthy(w *Worker) int { return s.counts[w.ID] - len(s.Unhealthy[w.ID]) }

// starved reports whether the upstream has less than half of its quota on a worker.
func (s *sharing) starved(w *Worker) bool { return !s.Idle && 2*s.healthy(w) < s.quotas[w.ID] }

// fits reports whether the upstream may fill another of a worker's slots.
func (s *sharing) fits(w *Worker) bool {
	return s.starved(w) || s.healthy(w) < s.quotas[w.ID] && w.Slots > s.reserved[w.ID]
}

// setQuotas divides each worker's slots between the upstreams, so that a large one cannot
// take them all. Upstreams get equal parts, except that none gets more than it can fill.
// Idle ones divide what the others leave.
func setQuotas(workers []Worker, upstreams []*sharing) {
	shares, reserved := make([]map[string]int, len(upstreams)), map[string]int{}
	for i, s := range upstreams {
		shares[i], s.reserved = s.shares(), reserved
	}
	for i := range workers {
		w := &workers[i]
		slots := w.Slots + w.Draining
		var active, idle []claim
		for j, s := range upstreams {
			if slots += s.counts[w.ID]; !s.keeps(w) {
				continue
			}
			c := claim{s, s.healthy(w) + max(len(s.Free)+s.Draining-s.Keep, 0)}
			if half := (shares[j][w.ID] + 1) / 2; s.counts[w.ID] < half && !s.Idle { // other workers will give some up
				c.demand = max(c.demand, s.healthy(w)+half-s.counts[w.ID])
			}
			if s.Idle {
				idle = append(idle, c)
			} else {
				active = append(active, c)
			}
		}
		spare := divide(w, idle, divide(w, active, slots))
		for _, s := range upstreams {
			s.ceilings[w.ID] = s.quotas[w.ID] + spare
			if s.starved(w) {
				reserved[w.ID] += (s.quotas[w.ID]+1)/2 - s.healthy(w)
			}
		}
	}
}

// claim is how many of a worker's slots an upstream could fill.
type claim struct {
	*sharing
	demand int
}

// divide sets max-min fair quotas and returns the slots that are left.
func divide(w *Worker, claims []claim, slots int) int {
	slices.SortStableFunc(claims, func(a, b claim) int { return cmp.Compare(a.demand, b.demand) })
	for len(claims) > 0 && claims[0].demand <= slots/len(claims) {
		claims[0].quotas[w.ID] = claims[0].demand
		slots, claims = slots-claims[0].demand, claims[1:]
	}
	// The remainder goes to those that have the most already, so that nothing moves for it.
	slices.SortStableFunc(claims, func(a, b claim) int { return cmp.Compare(a.healthy(w), b.healthy(w)) })
	for i, c := range claims {
		c.quotas[w.ID] = slots / (len(claims) - i)
		slots -= c.quotas[w.ID]
	}
	return slots
}

// makeRoom returns the drains that free a worker's slots for starved upstreams: all
// unhealthy proxies, then those of idle upstreams, then those of the upstream that is
// furthest over its quota.
func makeRoom(w *Worker, upstreams []*sharing) (out []Departure) {
	missing := -w.Slots - w.Draining
	for _, s := range upstreams {
		if s.starved(w) {
			missing += s.quotas[w.ID] - s.healthy(w)
		}
	}
	if missing <= 0 {
		return nil
	}
	var candidates []string
	for _, s := range upstreams {
		candidates = append(candidates, s.Unhealthy[w.ID]...)
	}
	missing = max(missing, len(candidates)) // quotas assume that their slots are free
	for _, s := range slices.SortedStableFunc(slices.Values(upstreams), func(a, b *sharing) int {
		return cmp.Or(cmp.Compare(a.rank(), b.rank()), cmp.Compare(b.excess(w), a.excess(w)))
	}) {
		candidates = append(candidates, s.surplus(w)...)
	}
	for _, id := range candidates[:min(len(candidates), missing)] {
		out = append(out, Departure{id, w.ID, reasonSlots})
	}
	return out
}

func (s *sharing) rank() int {
	if s.Idle {
		return 0
	}
	return 1
}

func (s *sharing) excess(w *Worker) int { return max(s.healthy(w)-s.quotas[w.ID], 0) }

// surplus returns a worker's healthy proxies beyond the quota.
func (s *sharing) surplus(w *Worker) []string {
	unhealthy := map[string]bool{}
	for _, id := range s.Unhealthy[w.ID] {
		unhealthy[id] = true
	}
	healthy := slices.DeleteFunc(slices.Clone(s.Owned[w.ID]), func(id string) bool { return unhealthy[id] })
	return healthy[max(len(healthy)-s.excess(w), 0):]
}
