package api

import (
	"context"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/residency/callerledger"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/residency/residencyreport"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol/attestindex"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/attest"
)

const (
	recentFlowsWindow = 15 * time.Minute
	maxRecentFlows    = 2000
	maxRecentGaps     = 200
)

func (s *regionsServer) ListRecentFlows(ctx context.Context, _ *donav1.ListRecentFlowsRequest) (*donav1.ListRecentFlowsReply, error) {
	var table *regions.Table
	var x attestindex.Index
	var now time.Time
	// The entries are read afterwards, so they have every change of these rules, and every gap that is no longer open.
	if err := s.c.Store.View(ctx, func(tx store.ReadTx) (err error) {
		now = tx.Now()
		if table, err = regions.Load(tx); err != nil {
			return err
		}
		if x.IssuedMS, x.OpenGaps, err = reportedThrough(tx); err != nil {
			return err
		}
		return indexRules(tx, &x)
	}); err != nil {
		return nil, err
	}
	x.Asked.FromUnix = now.Add(-recentFlowsWindow).Unix()
	window := residency.Span{FromMS: x.Asked.FromUnix * 1000, ToMS: now.UnixMilli()}
	collector := residencyreport.NewCollector(&x)
	if table != nil { // otherwise no call was ever counted
		if err := s.readRecent(ctx, window, collector); err != nil {
			return nil, err
		}
	}
	report, err := collector.Recent()
	if err != nil {
		return nil, err
	}
	return recentReply(report, table.All()), nil
}

// reportedThrough returns the time up to which the callers have reported, and the gaps of those that
// have not. Where a fetch would wait for a caller to report or reconnect, the period ends earlier.
func reportedThrough(tx store.ReadTx) (endMS int64, open []residency.Gap, err error) {
	ledger, err := callerledger.ReadLedger(tx)
	if err != nil {
		return 0, nil, err
	}
	endMS = ledger.ReportedThrough() - 1
	open, err = ledger.OpenGaps(tx, endMS)
	overdueMS := tx.Now().Add(-callerledger.MaxWait).UnixMilli()
	for _, g := range open {
		if g.FromMS > overdueMS {
			endMS = min(endMS, g.FromMS-1)
		}
	}
	return endMS, open, err
}

func (s *regionsServer) readRecent(ctx context.Context, window residency.Span, collector *residencyreport.Collector) error {
	chains, err := audit.Chains(ctx, s.c.Store, s.c.Plane.Services)
	if err != nil {
		return err
	}
	chains = slices.DeleteFunc(chains, func(chain string) bool { return chain == attest.PoolChain || chain == attest.TotalsChain })
	return s.c.Audit.Recent(ctx, s.c.Store, chains, window, collector.Rows)
}

func recentReply(r *residencyreport.Report, current []*donav1.Region) *donav1.ListRecentFlowsReply {
	unread := slices.ContainsFunc(r.Gaps, func(g residencyreport.Gap) bool { return g.Reason == residency.Unavailable })
	cut := len(r.Flows) > maxRecentFlows || len(r.Gaps) > maxRecentGaps
	return &donav1.ListRecentFlowsReply{
		FromUnix: r.FromMS / 1000, ToUnix: r.ToMS / 1000, Regions: current, Incomplete: unread || cut,
		Flows:      messagesOf(r.Flows[:min(len(r.Flows), maxRecentFlows)], flowMessage),
		Gaps:       messagesOf(r.Gaps[:min(len(r.Gaps), maxRecentGaps)], gapMessage),
		Statuses:   messagesOf(r.Statuses(), termMessage),
		Reasons:    messagesOf(r.Reasons(), termMessage),
		Conclusion: conclusionMessage(r),
		Picture:    pictureMessage(r.Picture()),
	}
}
