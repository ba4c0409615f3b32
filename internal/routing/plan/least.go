package plan

import "math/rand/v2"

// Taking the better of a few candidates drawn at random spreads load almost as
// evenly as asking all of them, and does not make all clients prefer the same one:
// M. Mitzenmacher, "The Power of Two Choices in Randomized Load Balancing", 2001.

// less reports whether slot a is less loaded than slot b for its weight. With peak
// EWMA the load is what a call there would cost.
func (k *Picker) less(a, b int) bool {
	x, y := &k.slots[a], &k.slots[b]
	if k.algorithm == peakEWMA {
		return x.cheaperBy(1, y)
	}
	return x.lessBusy(y)
}

func (s *slot) lessBusy(t *slot) bool {
	return uint64(max(0, s.load.InFlight()))*t.weight < uint64(max(0, t.load.InFlight()))*s.weight
}

// leastLoaded draws candidates by weight and returns the least loaded for its
// weight, the first drawn when equal: so an idle service sees exactly the
// weights. Two draws share one random number. With tried it returns -1 when no
// draw hit an untried candidate.
func (k *Picker) leastLoaded(tried []string) int {
	if tried == nil && k.choices == 2 {
		random := rand.Uint64()
		a, b := k.draw(uint32(random)), k.draw(uint32(random>>32))
		switch {
		case a == b:
			return k.challenge(a, nil)
		case k.less(b, a):
			return b
		}
		return a
	}
	best, compared, hasRival := -1, 0, false
	for i := 0; compared < k.choices && i < k.choices+attempts; i++ {
		s := k.draw(rand.Uint32())
		if contains(tried, k.ids[s]) {
			continue
		}
		compared++
		hasRival = hasRival || best >= 0 && s != best
		if best < 0 || k.less(s, best) {
			best = s
		}
	}
	unopposed := best >= 0 && !hasRival
	if unopposed && k.choices > 1 {
		return k.challenge(best, tried)
	}
	return best
}

// challenge compares a slot that every draw has hit with another untried one, and returns the
// better.
func (k *Picker) challenge(drawn int, tried []string) int {
	n := len(k.slots)
	if n == 1 {
		return drawn
	}
	offset := rand.IntN(n - 1)
	for i := range n - 1 {
		other := (drawn + 1 + (offset+i)%(n-1)) % n
		switch {
		case contains(tried, k.ids[other]):
		case k.displaces(other, drawn):
			return other
		default:
			return drawn
		}
	}
	return drawn
}

// displaces is less for a challenger that was not drawn by weight. Being idle is not enough, or
// the lightest slot would get every call that overlaps another.
func (k *Picker) displaces(challenger, drawn int) bool {
	x, y := &k.slots[challenger], &k.slots[drawn]
	if k.algorithm == peakEWMA && x.load.latency.Load() != 0 {
		return x.cheaperBy(x.handicap(y), y)
	}
	return k.less(challenger, drawn) && x.callsWithNext()*y.weight < y.callsWithNext()*x.weight
}

func (s *slot) callsWithNext() uint64 { return uint64(max(0, s.load.InFlight())) + 1 }

// least goes through all slots and returns the least loaded of those not tried; -1
// when there is none.
func (k *Picker) least(tried []string) int {
	best := -1
	for i := range k.slots {
		if !contains(tried, k.ids[i]) && (best < 0 || k.less(i, best)) {
			best = i
		}
	}
	return best
}
