package reports

import (
	"cmp"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// countOpen counts the calls that a report lists as open, so that a stream is in every period in
// which it was open.
func (f *serviceFlows) countOpen(counts *audit.Counts) error {
	byRoute := map[residency.Route]*residency.Flow{}
	for _, calls := range f.items.open {
		var err error
		switch {
		case calls.Count == 0:
		case calls.EndpointId != "":
			err = f.addOpen(byRoute, calls)
		case calls.Streaming: // a call that is only waiting has its duration in its outcome
			err = f.countUnnamedStreams(counts, calls)
		}
		if err != nil {
			return err
		}
	}
	for _, flow := range byRoute {
		if err := f.add(counts, *flow); err != nil {
			return err
		}
	}
	return nil
}

func (f *serviceFlows) addOpen(byRoute map[residency.Route]*residency.Flow, calls *donav1.OpenCalls) error {
	span := f.times.open(calls)
	if !f.hadRegions(span) {
		return nil
	}
	call, registered, err := f.call(calls.EndpointId, calls.ConfigVersion, span)
	if err != nil {
		return err
	}
	if call.Endpoint != nil && !registered {
		if err := regions.KeepPast(f.tx, f.items.service, calls.EndpointId); err != nil {
			return err
		}
	}
	for _, part := range f.timeline.ClassifyOpen(call) {
		part.Caller = cmp.Or(f.report.by.Service, calls.CallerService)
		part.Open = uint64(calls.Count)
		sum := byRoute[part.Route]
		if sum == nil {
			byRoute[part.Route] = &part
			continue
		}
		if calls.ClosedUnixMs == 0 && sum.ToMS == part.ToMS { // they were open at the same time
			residency.Add(&part.Open, sum.Open)
		}
		sum.Merge(part)
	}
	return nil
}

// countUnnamedStreams records a gap for the streams of a restricted caller that does not say where
// they go.
func (f *serviceFlows) countUnnamedStreams(counts *audit.Counts, streams *donav1.OpenCalls) error {
	span := f.times.open(streams)
	// A caller with an account names them once it has received its boundary.
	delivering := f.times.accounted && span.ToMS < f.regions.ChangedMS()+residency.DeliverySeconds*1000
	if f.place.View() == "" || delivering {
		return nil
	}
	// One that states its region closes or marks the streams that its boundary forbids. Another
	// may have opened them under any earlier rules.
	u := f.unseen([]string{f.items.service}, 0, span)
	switch {
	case !f.report.knowsBoundaries:
		u.OldestVersion, u.HasAccount = 0, false
	case !f.times.accounted: // the span is an estimate, and may begin before the caller did
		u.OldestVersion = f.timeline.VersionAt(span.ToMS)
	}
	gap, err := f.gap(residency.NoAccount, u, 1)
	if streams.OutsideBoundary {
		gap.Risk = residency.MayCross
	}
	if gap.Risk == residency.MayCross {
		gap.Reason = residency.Outdated
	}
	counts.ResidencyGap(gap)
	return err
}
