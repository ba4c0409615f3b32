package reports

import (
	"cmp"
	"hash/maphash"
	"slices"
	"sync"
	"time"
)

const (
	// The callers of an idle service report once per round, in one of its slots. A round
	// is shorter than the keepalive time, so connections need no pings, and it divides
	// the minute that statistics cover.
	slotLength    = time.Second
	slotsPerRound = 15
	round         = slotsPerRound * slotLength
	// Services prefer every third slot, because fewer and larger commits write fewer pages.
	slotStride = 3
)

// schedule assigns slots. The callers of a service share one where possible, so that its
// records are written once per round.
type schedule struct {
	seed maphash.Seed // differs between hosts, which would otherwise write the same records together

	mu     sync.Mutex
	booked map[int64]int // reports by slot
}

// book returns the time until a caller's slot. A crowded slot overflows into the next one.
func (s *schedule) book(service string, now time.Time) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	first, total := now.UnixNano()/int64(slotLength)+1, 0
	for slot, n := range s.booked {
		if slot < first || slot >= first+slotsPerRound { // the clock can be set back
			delete(s.booked, slot)
		} else {
			total += n
		}
	}
	limit := max(maxGroupReports, total/slotsPerRound*5/4)
	preferred := int64(maphash.String(s.seed, service) % (slotsPerRound / slotStride) * slotStride)
	for offset := preferred + slotsPerRound - first%slotsPerRound; ; offset++ {
		if slot := first + offset%slotsPerRound; s.booked[slot] < limit {
			// Each group's worth of a large slot arrives a little later than the last.
			late := time.Duration(s.booked[slot]/maxGroupReports%4) * slotLength / 4
			s.booked[slot]++
			return min(time.Unix(0, slot*int64(slotLength)).Sub(now)+late, round)
		}
	}
}

// idle reports whether nothing depends on prompt reports about a service.
func (r *Ingester) idle(name string, s Service) bool {
	rollouts, ok := r.o.Counter.(interface {
		Idle(service string, version uint64) bool
	})
	return ok && s.Policy != nil && !s.Policy.AuditPerBatch && rollouts.Idle(name, s.Version)
}

// delay returns how long the sender of a counted report should hold back routine items.
func (r *Ingester) delay(one *report) time.Duration {
	if !one.mayDelay || one.result.watched || len(one.items) == 0 {
		return 0
	}
	first := slices.MinFunc(one.items, func(a, b *serviceItems) int { return cmp.Compare(a.service, b.service) })
	return r.schedule.book(first.service, time.Now())
}
