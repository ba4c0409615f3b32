package service

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"

	"github.com/dodona-project/dodona/host/store"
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
)

// rolloutCounter is a CallCounter that runs rollouts.
type rolloutCounter interface {
	ReportAbandoned(tx store.Tx, service string, calls []*donav1.CallOutcome, wall time.Time) error
	ReportOpen(tx store.Tx, service, reporter string, calls []*donav1.OpenCalls) error
	Measuring(tx store.ReadTx, service string) (bool, error)
	WasMeasuring(service string) bool
	ReportKeys(service string, variants []string) []string
}

// stats are the best-effort part of reports about one service. They feed rollout
// analysis, load balancing and status.
type stats struct {
	calls, abandoned []*donav1.CallOutcome
	exposures        []*donav1.Exposure
	uses             []*donav1.FlagUse
	zone             string // the caller's
}

func (s *stats) size() int { return len(s.calls) + len(s.abandoned) + len(s.exposures) + len(s.uses) }

// mergedStats are the stats of several reports.
type mergedStats struct {
	calls, abandoned []*donav1.CallOutcome
	exposures        map[sighting]uint64
	uses             map[string]uint64 // the type errors of each evaluated flag, including those in exposures
	zones            zoneCalls
	due              time.Time // when they must leave the buffer; zero for the next flush
}

func (m *mergedStats) size() int {
	return len(m.calls) + len(m.abandoned) + len(m.exposures) + len(m.uses)
}

func (m *mergedStats) add(parts []stats) {
	for _, s := range parts {
		m.calls, m.abandoned = append(m.calls, s.calls...), append(m.abandoned, s.abandoned...)
		m.zones.add(s.zone, s.calls)
		for _, e := range s.exposures {
			increment(&m.exposures, sighting{seenIn(e), e.UnixMs / 1000}, uint64(max(e.Count, 1)))
			increment(&m.uses, e.Flag, 0)
		}
		for _, u := range s.uses {
			increment(&m.uses, u.Flag, uint64(u.TypeErrors))
		}
		if len(s.abandoned) > 0 || slices.ContainsFunc(s.calls, func(c *donav1.CallOutcome) bool { return !c.Success }) {
			m.due = time.Time{}
		}
	}
}

// measured reports whether the service had a running rollout at its last write or at the
// controller's last tick. An overloaded host may shed every report that would cause a write.
func (r *Reports) measured(service string) bool {
	_, found := r.measuring.Load(service)
	return found || r.rollouts != nil && r.rollouts.WasMeasuring(service)
}

// statsKeys lists the records that writeStats reads.
func (r *Reports) statsKeys(service string, s *mergedStats) (keys []string) {
	endpoints, variants := map[string]bool{"": true}, map[string]bool{}
	for _, c := range s.calls {
		variants[c.Variant] = true
		if !endpoints[c.EndpointId] {
			endpoints[c.EndpointId] = true
			keys = append(keys, endpointKey(service, c.EndpointId), callsKey(service, c.EndpointId))
		}
	}
	for flag := range s.uses {
		keys = append(keys, exposureKey(service, flag))
	}
	if len(s.zones) > 0 {
		keys = append(keys, zonesKey(service))
	}
	if r.rollouts != nil {
		keys = append(keys, r.rollouts.ReportKeys(service, slices.Collect(maps.Keys(variants)))...)
	}
	return keys
}

// writeStats returns how many calls it dropped because a record is corrupt.
func (r *Reports) writeStats(tx store.Tx, service string, parts ...stats) (dropped uint32, err error) {
	s := new(mergedStats)
	s.add(parts)
	if s.size() == 0 {
		return 0, nil
	}
	if _, err := tx.GetMany(r.statsKeys(service, s)...); err != nil {
		return 0, err
	}
	return r.writeFetchedStats(tx, service, s)
}

func (r *Reports) writeFetchedStats(tx store.Tx, service string, s *mergedStats) (dropped uint32, err error) {
	wall := r.wall()
	if err := r.writeCalls(tx, service, s.calls, wall); errors.Is(err, store.ErrDamaged) {
		dropped += uint32(len(s.calls))
	} else if err != nil {
		return 0, err
	}
	if r.rollouts != nil {
		if err := r.rollouts.ReportAbandoned(tx, service, s.abandoned, wall); errors.Is(err, store.ErrDamaged) {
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
	if err := s.zones.write(tx, service); err != nil {
		return 0, err
	}
	return dropped, addExposures(tx, service, s.exposures, s.uses, wall)
}

func (r *Reports) writeCalls(tx store.Tx, service string, calls []*donav1.CallOutcome, wall time.Time) error {
	if len(calls) == 0 {
		return nil
	}
	if err := r.counter.Report(tx, service, calls, wall); err != nil {
		return err
	}
	if err := noteLastResortCalls(tx, service, calls); err != nil {
		return err
	}
	sums := map[string]*Calls{}
	for _, c := range calls {
		sum := sums[c.EndpointId]
		if sum == nil {
			sum = &Calls{}
			sums[c.EndpointId] = sum
		}
		sum.Add(c)
	}
	delete(sums, "")
	for id, sum := range sums {
		if err := r.plane.CountCalls(tx, service, id, *sum); err != nil {
			return err
		}
	}
	return nil
}

// bufferStats keeps statistics for a later flushStats.
func (r *Reports) bufferStats(service string, parts []stats) {
	if !slices.ContainsFunc(parts, func(s stats) bool { return s.size() > 0 }) {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	all := r.buffered[service]
	if all == nil {
		all = &mergedStats{due: time.Now().Add(quietStatsDelay)}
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
func (r *Reports) takeStats(all bool) map[string]*mergedStats {
	r.mu.Lock()
	defer r.mu.Unlock()
	all = all || r.bufferedItems > maxBufferedStats/2
	taken, now := map[string]*mergedStats{}, time.Now()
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

func (r *Reports) flushStats(ctx context.Context, buffered map[string]*mergedStats) {
	for services := range slices.Chunk(slices.Sorted(maps.Keys(buffered)), servicesPerStatsTx) {
		var keys []string
		var calls, dropped uint32
		for _, service := range services {
			s := buffered[service]
			keys = append(append(keys, headKey(service)), r.statsKeys(service, s)...)
			calls += uint32(len(s.calls) + len(s.abandoned))
		}
		err := r.plane.store.Update(ctx, store.Soft, func(tx store.Tx) error {
			dropped = 0
			if _, err := tx.GetMany(keys...); err != nil {
				return err
			}
			for _, service := range services {
				if exists, err := r.plane.Exists(tx, service); err != nil {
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
