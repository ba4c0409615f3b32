package reports

import (
	"slices"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/state/regions"
	"github.com/dodona-project/dodona/internal/residency"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// countOldStreams records a gap while a caller has streams that may have outlived the rule that
// allowed them. The SDK reports that. A caller that sends no caller_region does not report where its
// streams go, so all of them are in doubt.
func (t *reportTx) countOldStreams(r *report, s *reportedService, items *serviceItems, caller regions.Place) error {
	restricted := s != nil && caller.Boundary != "" && !s.Rule.GetPolicy().GetCrossBoundary()
	if !restricted || len(items.open) == 0 {
		return nil
	}
	ruleMS := max(t.regions.ChangedMS(), s.Rule.GetRuleMs())
	inDoubt := slices.ContainsFunc(items.open, (*donav1.OpenCalls).GetOutsideBoundary)
	if !r.knowsBoundaries {
		inDoubt = slices.ContainsFunc(items.open, (*donav1.OpenCalls).GetStreaming)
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
