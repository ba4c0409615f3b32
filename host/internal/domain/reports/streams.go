package reports

import (
	"slices"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/state/regions"
	"github.com/dodona-project/dodona/internal/residency"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// countOldStreams records a gap while a caller has streams that may have outlived the rule that
// allowed them. A current SDK says so. One up to 0.8.0 does not say where its streams go, so all
// that have been open since before the latest rule are in doubt.
func (t *reportTx) countOldStreams(r *report, s *reportedService, items *serviceItems, caller regions.Place) error {
	if s == nil || len(items.open) == 0 || caller.Boundary == "" || s.Rule.GetPolicy().GetCrossBoundary() {
		return nil
	}
	ruleMS := max(t.regions.ChangedMS(), s.Rule.GetRuleMs())
	inDoubt := slices.ContainsFunc(items.open, (*donav1.OpenCalls).GetOutsideBoundary)
	if !r.knowsBoundaries {
		since := t.clocks.streamingSince(r.by.Name(r.id), items.service)
		inDoubt = since != 0 && since < ruleMS+residency.DeliverySeconds*1000
	}
	if !inDoubt {
		return nil
	}
	return t.addCounts(&s.chain, items.service, func(counts *audit.Counts) error {
		counts.ResidencyGap(residency.Gap{
			Reason: residency.Outdated, Caller: r.by.Service, CallerRegion: caller.Region, Count: 1,
			LongestMS: uint64(max(0, t.tx.Now().UnixMilli()-ruleMS)),
		})
		return nil
	})
}

// noteStreams records whether a reporter has streams open to a service.
func (cs *clocks) noteStreams(reporter string, items *serviceItems, nowMS int64) {
	if len(items.open) == 0 {
		return
	}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	c := cs.byReporter[reporter]
	switch {
	case c == nil:
	case !slices.ContainsFunc(items.open, (*donav1.OpenCalls).GetStreaming):
		delete(c.streaming, items.service)
	case c.streaming == nil:
		c.streaming = map[string]int64{items.service: nowMS}
	case c.streaming[items.service] == 0:
		c.streaming[items.service] = nowMS
	}
}

// streamingSince returns since when a reporter has had streams open to a service, or 0.
func (cs *clocks) streamingSince(reporter, service string) int64 {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if c := cs.byReporter[reporter]; c != nil {
		return c.streaming[service]
	}
	return 0
}
