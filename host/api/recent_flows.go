package api

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/state/regions"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/residency"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	recentFlowsWindow = 15 * time.Minute
	maxRecentFlows    = 2000
	maxRecentGaps     = 200

	kindLostReports = "stats.gap"
	// reasonLostReports stands for those entries, as in the JSON of dona attest verify.
	reasonLostReports residency.Reason = "lost_reports"
)

func (s *regionsServer) ListRecentFlows(ctx context.Context, _ *donav1.ListRecentFlowsRequest) (*donav1.ListRecentFlowsReply, error) {
	var table *regions.Table
	var now time.Time
	if err := s.c.Store.View(ctx, func(tx store.ReadTx) (err error) {
		now = tx.Now()
		table, err = regions.Load(tx)
		return err
	}); err != nil {
		return nil, err
	}
	since := now.Add(-recentFlowsWindow)
	reply := &donav1.ListRecentFlowsReply{FromUnix: since.Unix(), ToUnix: now.Unix(), Regions: table.All()}
	if table == nil { // no call was ever counted
		return reply, nil
	}
	chains, err := audit.Chains(ctx, s.c.Store, s.c.Plane.Services)
	if err != nil {
		return nil, err
	}
	sums := recentSums{reply: reply, flows: map[serviceRoute]*donav1.CallFlow{}, gaps: map[residency.Gap]*donav1.ResidencyGap{}}
	complete, err := s.c.Audit.Recent(ctx, s.c.Store, chains, []string{residency.KindFlow, residency.KindGap, kindLostReports}, since.UnixMilli(), sums.add)
	if err != nil {
		return nil, err
	}
	sums.finish(complete)
	return reply, nil
}

type serviceRoute struct {
	service string
	residency.Route
}

// recentSums adds up entries for a reply.
type recentSums struct {
	reply *donav1.ListRecentFlowsReply
	flows map[serviceRoute]*donav1.CallFlow
	gaps  map[residency.Gap]*donav1.ResidencyGap // by their fields that are not numbers
}

func (s *recentSums) add(chain string, e audit.Entry) {
	value := func(key string) string { return e.Detail[key] }
	// A summary that was chained in the window can begin before it.
	if fromMS, err := strconv.ParseInt(value("from_ms"), 10, 64); err == nil && fromMS > 0 {
		s.reply.FromUnix = min(s.reply.FromUnix, fromMS/1000)
	}
	var err error
	switch e.Kind {
	case residency.KindFlow:
		err = residency.EachFlow(value, func(f residency.Flow) { s.addFlow(chain, f) })
	case residency.KindGap:
		err = residency.EachGap(value, s.addGap)
	default:
		lost := residency.Gap{Reason: reasonLostReports}
		lost.Count, err = strconv.ParseUint(value("missing"), 10, 64)
		s.addGap(lost)
	}
	s.reply.Incomplete = s.reply.Incomplete || err != nil
}

func (s *recentSums) addFlow(service string, f residency.Flow) {
	key := serviceRoute{service, f.Route}
	sum := s.flows[key]
	if sum == nil {
		sum = &donav1.CallFlow{
			Service: service, Caller: f.Caller, CallerRegion: f.CallerRegion, CallerSource: string(f.CallerSource), Boundary: f.Boundary,
			EndpointRegion: f.EndpointRegion, EndpointSource: string(f.EndpointSource), Result: string(f.Result),
		}
		s.flows[key] = sum
	}
	sum.Count += min(f.Count, ^sum.Count) // saturates: clients choose the counts
	sum.Failed += min(f.Failed, ^sum.Failed)
}

func (s *recentSums) addGap(g residency.Gap) {
	key := residency.Gap{Reason: g.Reason, Caller: g.Caller, CallerRegion: g.CallerRegion}
	sum := s.gaps[key]
	if sum == nil {
		sum = &donav1.ResidencyGap{Reason: string(g.Reason), Caller: g.Caller, CallerRegion: g.CallerRegion}
		s.gaps[key] = sum
	}
	sum.Count += min(g.Count, ^sum.Count)
	sum.LongestMs = max(sum.LongestMs, g.LongestMS)
}

// resultOrder makes the limit of a reply drop the ordinary calls first.
var resultOrder = map[residency.Result]int{residency.Crossing: -2, residency.Exception: -1, residency.Inside: 1, residency.Unbounded: 2}

func (s *recentSums) finish(complete bool) {
	keys := slices.SortedFunc(maps.Keys(s.flows), func(a, b serviceRoute) int {
		if order := cmp.Or(cmp.Compare(resultOrder[a.Result], resultOrder[b.Result]), cmp.Compare(s.flows[b].Count, s.flows[a].Count)); order != 0 {
			return order
		}
		return cmp.Or(cmp.Compare(a.service, b.service), slices.Compare(a.Values(), b.Values()))
	})
	for _, key := range keys[:min(len(keys), maxRecentFlows)] {
		s.reply.Flows = append(s.reply.Flows, s.flows[key])
	}
	gaps := slices.SortedFunc(maps.Values(s.gaps), func(a, b *donav1.ResidencyGap) int {
		return cmp.Or(cmp.Compare(a.Reason, b.Reason), cmp.Compare(a.Caller, b.Caller), cmp.Compare(a.CallerRegion, b.CallerRegion))
	})
	s.reply.Gaps = gaps[:min(len(gaps), maxRecentGaps)]
	cut := len(keys) > maxRecentFlows || len(gaps) > maxRecentGaps
	s.reply.Incomplete = s.reply.Incomplete || cut || !complete
}
