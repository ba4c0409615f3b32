package reports

import (
	"cmp"
	"hash/maphash"
	"slices"
	"sync"
	"time"

	"github.com/dodona-project/dodona/host/internal/callers"
)

const (
	// The callers of an idle service report once per round, in one of its slots. A round
	// is shorter than the keepalive time, so connections need no pings, and it divides
	// the minute that statistics cover.
	slotLength    = time.Second
	slotsPerRound = 15
	round         = slotsPerRound * slotLength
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
	preferred := int64(maphash.String(s.seed, service) % slotsPerRound)
	for offset := preferred + slotsPerRound - first%slotsPerRound; ; offset++ {
		if slot := first + offset%slotsPerRound; s.booked[slot] < limit {
			s.booked[slot]++
			return time.Unix(0, slot*int64(slotLength)).Sub(now)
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
func (r *Ingester) delay(result *reportResult) time.Duration {
	if result.watched || len(result.seen) == 0 {
		return 0
	}
	first := slices.MinFunc(result.seen, func(a, b callers.Report) int { return cmp.Compare(a.Service, b.Service) })
	return r.schedule.book(first.Service, time.Now())
}
