package reports

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"

	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol/residency"
)

const (
	// statsDelay is how long a busy host buffers the statistics of a service without a
	// running rollout. Writing them costs many times more than the rest of a report.
	statsDelay = 2 * time.Second
	// quietStatsDelay applies instead while none of the buffered calls has failed.
	quietStatsDelay = 5 * time.Second
	// maxBufferedStats bounds the buffer, in items.
	maxBufferedStats   = 200_000
	servicesPerStatsTx = 16
	// A group with more services, as in a backlog, buffers their statistics to commit sooner.
	maxSlotServices = 32
)

// stats are the best-effort part of reports about one service. They feed rollout
// analysis, load balancing and status.
type stats struct {
	calls, abandoned []*donav1.CallOutcome
	exposures        []*donav1.Exposure
	uses             []*donav1.FlagUse
	caller           string         // its service; empty = unknown
	zone             string         // the caller's
	place            *regions.Place // likewise; nil without regions
}

func (s *stats) size() int { return len(s.calls) + len(s.abandoned) + len(s.exposures) + len(s.uses) }

// Stats are the merged statistics of several reports about one service.
type Stats struct {
	Calls     []*donav1.CallOutcome
	Exposures map[Exposure]uint64
	Uses      map[string]uint64 // the type errors of each evaluated flag, including those in Exposures
	Units     FlagUnits
	Zones     map[string]uint64 // calls by their caller's zone
	Regions   map[string]uint64 // and by its region, if that is defined

	abandoned []*donav1.CallOutcome
	sent      []sent    // empty without regions
	due       time.Time // when they must leave the buffer; zero for the next flush
}

func (m *Stats) size() int {
	return len(m.Calls) + len(m.abandoned) + len(m.Exposures) + len(m.Uses)
}

func (m *Stats) add(parts []stats) {
	for _, s := range parts {
		m.Calls, m.abandoned = append(m.Calls, s.calls...), append(m.abandoned, s.abandoned...)
		if s.place != nil && len(s.calls)+len(s.abandoned) > 0 {
			m.sent = append(m.sent, sent{s.calls, s.abandoned, *s.place, s.zone != ""})
		}
		hasRegion := s.place != nil && s.place.Region != "" && s.place.Source != residency.Undefined
		for _, c := range s.calls {
			if s.zone != "" {
				increment(&m.Zones, s.zone, uint64(max(c.Count, 1)))
			}
			if hasRegion {
				increment(&m.Regions, s.place.Region, uint64(max(c.Count, 1)))
			}
		}
		for _, e := range s.exposures {
			increment(&m.Exposures, Exposure{evaluationOf(e), e.UnixMs / 1000}, uint64(max(e.Count, 1)))
			increment(&m.Uses, e.Flag, 0)
		}
		for _, u := range s.uses {
			increment(&m.Uses, u.Flag, uint64(u.TypeErrors))
			m.Units.add(s.caller, u)
		}
		if len(s.abandoned) > 0 || slices.ContainsFunc(s.calls, func(c *donav1.CallOutcome) bool { return !c.Success }) {
			m.due = time.Time{}
		}
	}
}

// measured reports whether the service had a running rollout at its last write or at the
// controller's last tick. An overloaded host may shed every report that would cause a write.
func (r *Ingester) measured(service string) bool {
	_, found := r.measuring.Load(service)
	return found || r.rollouts != nil && r.rollouts.WasMeasuring(service)
}

// inFirstSlot reports whether a delayed report about a service arrives in the first slot that
// has any in this round. Usually that is the only one.
func (r *Ingester) inFirstSlot(service string) bool {
	if began, found := r.firstSlots.Load(service); found && time.Since(began.(time.Time)) < round-slotLength {
		return time.Since(began.(time.Time)) < slotLength
	}
	r.firstSlots.Store(service, time.Now())
	return true
}

// statsKeys lists the records that writeStats reads.
func (r *Ingester) statsKeys(service string, s *Stats) (keys []string) {
	keys = r.o.Services.StatsKeys(service, s)
	if r.rollouts != nil {
		variants := map[string]bool{}
		for _, c := range s.Calls {
			variants[c.Variant] = true
		}
		keys = append(keys, r.rollouts.ReportKeys(service, slices.Collect(maps.Keys(variants)))...)
	}
	return keys
}

// writeStats returns how many calls it dropped because a record is corrupt.
func (r *Ingester) writeStats(tx store.Tx, service string, parts ...stats) (dropped uint32, err error) {
	s := new(Stats)
	s.add(parts)
	if s.size() == 0 {
		return 0, nil
	}
	if _, err := tx.GetMany(r.statsKeys(service, s)...); err != nil {
		return 0, err
	}
	return r.writeFetchedStats(tx, service, s)
}

func (r *Ingester) writeFetchedStats(tx store.Tx, service string, s *Stats) (dropped uint32, err error) {
	wall := r.o.Wall()
	if err := r.writeCalls(tx, service, s, wall); errors.Is(err, store.ErrDamaged) {
		dropped += uint32(len(s.Calls))
	} else if err != nil {
		return 0, err
	}
	if r.rollouts != nil {
		if err := r.countCalls(tx, service, s, true, wall); errors.Is(err, store.ErrDamaged) {
			dropped += uint32(len(s.abandoned))
		} else if err != nil {
			return 0, err
		}
		// This is only a scheduling hint, so a run that does not commit may set it.
		if measuring, err := r.rollouts.Measuring(tx, service); err != nil {
			return 0, err
		} else if measuring {
			r.measuring.LoadOrStore(service, nil)
		} else {
			r.measuring.Delete(service)
		}
	}
	return dropped, r.o.Services.WriteUsage(tx, service, s, wall)
}

func (r *Ingester) writeCalls(tx store.Tx, service string, s *Stats, wall time.Time) error {
	if len(s.Calls) == 0 {
		return nil
	}
	if err := r.countCalls(tx, service, s, false, wall); err != nil {
		return err
	}
	return r.o.Services.WriteCalls(tx, service, s.Calls)
}

// bufferStats keeps statistics for a later flushStats.
func (r *Ingester) bufferStats(service string, parts []stats) {
	if !slices.ContainsFunc(parts, func(s stats) bool { return s.size() > 0 }) {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	all := r.buffered[service]
	if all == nil {
		all = &Stats{due: time.Now().Add(quietStatsDelay)}
		r.buffered[service] = all
	}
	r.bufferedItems -= all.size()
	all.add(parts)
	r.bufferedItems += all.size()
	signal(r.statsWaiting)
	if r.bufferedItems > maxBufferedStats/2 {
		signal(r.statsHalfFull)
	}
}

// takeStats removes the statistics that are due, or all of them, from the buffer.
func (r *Ingester) takeStats(all bool) map[string]*Stats {
	r.mu.Lock()
	defer r.mu.Unlock()
	all = all || r.bufferedItems > maxBufferedStats/2
	taken, now := map[string]*Stats{}, time.Now()
	for service, s := range r.buffered {
		if all || !now.Before(s.due) || r.measured(service) {
			taken[service] = s
			delete(r.buffered, service)
			r.bufferedItems -= s.size()
		}
	}
	if len(r.buffered) > 0 {
		signal(r.statsWaiting)
	}
	return taken
}

func (r *Ingester) flushStats(ctx context.Context, buffered map[string]*Stats) {
	for services := range slices.Chunk(slices.Sorted(maps.Keys(buffered)), servicesPerStatsTx) {
		var keys []string
		var calls, dropped uint32
		for _, service := range services {
			s := buffered[service]
			keys = append(keys, r.statsKeys(service, s)...)
			calls += uint32(len(s.Calls) + len(s.abandoned))
		}
		err := r.o.Store.Update(ctx, store.Soft, func(tx store.Tx) error {
			dropped = 0
			if _, err := tx.GetMany(keys...); err != nil {
				return err
			}
			for _, service := range services {
				if exists, err := r.o.Services.Exists(tx, service); err != nil {
					return err
				} else if !exists {
					continue // deleted since the report
				}
				n, err := r.writeFetchedStats(tx, service, buffered[service])
				if err != nil {
					return err
				}
				dropped += n
			}
			return nil
		})
		if err != nil {
			dropped = calls // a retry could count them twice
		}
		r.dropped.WithLabelValues(dropOther).Add(float64(dropped))
	}
}
