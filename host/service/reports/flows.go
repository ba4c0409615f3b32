package reports

import (
	"cmp"
	"context"
	"slices"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/residency/callerledger"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/store/corruption"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	"github.com/dodona-project/dodona/internal/spec/limits"
)

// While a region is defined, every reported call is counted in the audit log by its regions. That
// includes the calls that statistics leave out, such as late ones.

type originKey struct{}

// WithOrigin tells [Ingester.Take] where a report comes from. Without it, that is looked up by the
// reporter's ID.
func WithOrigin(ctx context.Context, origin callerledger.Origin) context.Context {
	return context.WithValue(ctx, originKey{}, &origin)
}

func originFrom(ctx context.Context) *callerledger.Origin {
	origin, _ := ctx.Value(originKey{}).(*callerledger.Origin)
	return origin
}

// flowKeys lists the records that countFlows reads for a report.
func (t *reportTx) flowKeys(r *report) (keys []string) {
	keys = append(keys, regions.HistoryKey)
	if r.origin == nil {
		keys = append(keys, callerledger.Key(r.by.Name(r.id)))
	}
	for _, items := range r.items {
		if !items.hasFlows() || limits.Service(items.service) != nil {
			continue
		}
		keys = append(keys, audit.PendingKeys(items.service, t.o.Host)...)
		for _, item := range items.flows() {
			keys = append(keys, t.o.Services.EndpointKey(items.service, item.endpoint))
		}
		for _, calls := range items.open {
			if calls.EndpointId != "" {
				keys = append(keys, t.o.Services.EndpointKey(items.service, calls.EndpointId))
			}
		}
	}
	return keys
}

// countFlows counts the calls of a report that is not a replay.
func (t *reportTx) countFlows(r *report) error {
	if r.dropped == 0 && !slices.ContainsFunc(r.items, (*serviceItems).hasFlows) {
		return nil
	}
	f, err := t.newReportFlows(r)
	if err != nil {
		return err
	}
	for _, items := range r.items {
		if err := f.countService(items); err != nil {
			return err
		}
	}
	return f.addHostGap(residency.Dropped, f.unseen(nil, 0, f.times.covered), r.dropped, residency.Uncounted)
}

func (t *reportTx) reporterOrigin(r *report) (callerledger.Origin, error) {
	if r.origin != nil {
		return *r.origin, nil
	}
	origin, _, err := callerledger.Lookup(t.tx, r.by.Name(r.id))
	return origin, err
}

func (t *reportTx) placeReporter(r *report) (regions.Place, error) {
	origin, err := t.reporterOrigin(r)
	return origin.Place(t.regions), err
}

// reportFlows counts the flows and gaps of one report.
type reportFlows struct {
	*reportTx
	report *report
	caller string // its service; empty = unknown
	origin regions.Origin
	place  regions.Place // by the current regions
	times  callTimes
}

func (t *reportTx) newReportFlows(r *report) (*reportFlows, error) {
	origin, err := t.reporterOrigin(r)
	if err == nil && t.timeline == nil {
		t.timeline, err = regions.LoadTimeline(t.tx)
	}
	f := &reportFlows{
		reportTx: t, report: r, caller: r.by.Service, origin: regions.Origin(origin), place: origin.Place(t.regions),
		times: newCallTimes(r, t.tx.Now(), t.o.Wall()),
	}
	for _, items := range r.items {
		for _, item := range items.flows() {
			f.caller = cmp.Or(f.caller, item.caller)
		}
	}
	return f, err
}

// hadRegions reports whether calls of some time are counted.
func (f *reportFlows) hadRegions(span residency.Span) bool {
	return f.regions.Defined() || f.timeline.DefinedAt(span.FromMS) || f.timeline.DefinedAt(span.ToMS)
}

// unseen describes calls of the reporter to some services. version is that of their snapshot. If it
// is 0, the reporter had the rules that applied when the span began, or older ones that it has
// reported. Package callerledger records the gap of a caller that has missed a rule without saying so.
func (f *reportFlows) unseen(services []string, version uint64, span residency.Span) regions.Unseen {
	u := regions.Unseen{Origin: f.origin, Services: services, OldestVersion: version, Span: span}
	if version != 0 {
		return u
	}
	u.OldestVersion, u.HasAccount = f.timeline.VersionAt(span.FromMS), true
	if reported := f.report.account.GetOldestVersion(); reported != 0 {
		u.OldestVersion = min(u.OldestVersion, reported)
	}
	for _, service := range f.report.account.GetExemptServices() {
		if len(services) == 0 || slices.Contains(services, service) {
			u.ExemptServices = append(u.ExemptServices, service)
		}
	}
	return u
}

func (f *reportFlows) gap(reason residency.Reason, u regions.Unseen, count uint64) (gap residency.Gap, err error) {
	gap = residency.Gap{Reason: reason, Caller: f.caller, CallerRegion: f.place.Region, Count: count, Span: u.Span}
	gap.Risk, gap.Boundary, err = f.timeline.Assess(u)
	return gap, err
}

// addHostGap records a gap with the assessed risk, or with known if that is more serious.
func (f *reportFlows) addHostGap(reason residency.Reason, u regions.Unseen, count uint64, known residency.Risk) error {
	if count == 0 || !f.hadRegions(u.Span) {
		return nil
	}
	gap, err := f.gap(reason, u, count)
	if err != nil {
		return err
	}
	gap.Risk = gap.Risk.Or(known)
	return f.addCounts(&f.host, audit.HostChain, func(counts *audit.Counts) error {
		counts.ResidencyGap(gap)
		return nil
	})
}

// countService counts the items of one service. Calls that it cannot count become a gap.
func (f *reportFlows) countService(items *serviceItems) error {
	if !items.hasFlows() {
		return nil
	}
	s, err := f.service(f.report.by, items.service)
	if err != nil {
		return err
	}
	flows := &serviceFlows{reportFlows: f, items: items, target: s}
	counted := false
	if s != nil { // else the reporter may not report about it
		err = f.addCounts(&s.chain, items.service, func(counts *audit.Counts) error {
			counted = true
			return flows.count(counts)
		})
	}
	if err == nil && !counted {
		err = flows.rejectAll()
	}
	if err != nil {
		return err
	}
	return flows.reject(items.invalidCalls, 0, f.times.covered, residency.Uncounted)
}

// addCounts lets add count in a chain, unless that is corrupt. In a full store, counts for which
// there is no room become a gap.
func (t *reportTx) addCounts(c *chain, name string, add func(*audit.Counts) error) error {
	if err := t.loadChain(c, name); err != nil || c.pending == nil {
		return err
	}
	if !t.storeFull {
		return add(c.pending.Counts())
	}
	counts := new(audit.Counts)
	err := add(counts)
	c.pending.AddIfRoom(counts)
	return err
}

func (t *reportTx) loadChain(c *chain, name string) (err error) {
	if !c.loaded {
		c.pending, err = t.o.Audit.Pending(t.tx, name, t.o.Host)
		c.loaded = true
	}
	return corruption.Ignore(err)
}
