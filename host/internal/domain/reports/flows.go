package reports

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/domain/presence"
	"github.com/dodona-project/dodona/host/internal/state/corruption"
	"github.com/dodona-project/dodona/host/internal/state/regions"
	"github.com/dodona-project/dodona/host/limits"
	"github.com/dodona-project/dodona/internal/residency"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// While a region is defined, every reported call is counted in the audit log by its regions. That
// includes the calls that statistics leave out, such as late ones.

type originKey struct{}

// WithOrigin tells [Ingester.Take] where a report comes from. Without it, that is looked up by the
// reporter's ID.
func WithOrigin(ctx context.Context, origin presence.Origin) context.Context {
	return context.WithValue(ctx, originKey{}, &origin)
}

func originFrom(ctx context.Context) *presence.Origin {
	origin, _ := ctx.Value(originKey{}).(*presence.Origin)
	return origin
}

// flowKeys lists the records that countFlows reads for a report.
func (t *reportTx) flowKeys(r *report) (keys []string) {
	if r.origin == nil {
		keys = append(keys, presence.Key(r.by.Name(r.id)))
	}
	for _, items := range r.items {
		if len(items.flows()) == 0 || limits.Service(items.service) != nil {
			continue
		}
		keys = append(keys, audit.PendingKeys(items.service, t.o.Host)...)
		for _, item := range items.flows() {
			keys = append(keys, t.o.Services.EndpointKey(items.service, item.endpoint))
		}
	}
	return keys
}

// flowItem is the sum of a report's calls that agree in all that their classification depends on.
type flowItem struct {
	flowKey
	count, failed uint64
}

type flowKey struct {
	caller, endpoint string
	version          uint64
	second           int64
	lastResort       bool
}

// flows returns the sums of the valid calls. A cluster without regions never works them out.
func (s *serviceItems) flows() []flowItem {
	if s.summed != nil {
		return s.summed
	}
	index := map[flowKey]int{}
	add := func(calls []*donav1.CallOutcome, abandoned bool) {
		for _, c := range calls {
			key := flowKey{c.CallerService, c.EndpointId, c.ConfigVersion, c.UnixMs / 1000, c.LastResort}
			at, found := index[key]
			if !found {
				at = len(s.summed)
				index[key] = at
				s.summed = append(s.summed, flowItem{flowKey: key})
			}
			s.summed[at].count += uint64(max(c.Count, 1))
			if abandoned || !c.Success {
				s.summed[at].failed += uint64(max(c.Count, 1))
			}
		}
	}
	add(s.calls, false)
	add(s.late, false)
	add(s.abandoned, true)
	add(s.lateAbandoned, true)
	return s.summed
}

// countFlows counts the calls of a report that is not a replay.
func (t *reportTx) countFlows(r *report) error {
	caller, err := t.placeReporter(r)
	if err != nil {
		return err
	}
	var rejected uint64
	name := r.by.Service
	for _, items := range r.items {
		s, err := t.service(r.by, items.service)
		if err != nil {
			return err
		}
		uncounted, err := t.countServiceFlows(r, s, items, caller)
		if err != nil {
			return err
		}
		if err := t.countOldStreams(r, s, items, caller); err != nil {
			return err
		}
		rejected += uncounted + items.invalidCalls
		for _, item := range items.flows() {
			name = cmp.Or(name, item.caller)
		}
	}
	if rejected+r.dropped == 0 {
		return nil
	}
	return t.addCounts(&t.host, audit.HostChain, func(counts *audit.Counts) error {
		for reason, n := range map[residency.Reason]uint64{residency.Rejected: rejected, residency.Dropped: r.dropped} {
			if n > 0 {
				counts.ResidencyGap(residency.Gap{Reason: reason, Caller: name, CallerRegion: caller.Region, Count: n})
			}
		}
		return nil
	})
}

func (t *reportTx) placeReporter(r *report) (regions.Place, error) {
	if r.origin != nil {
		return r.origin.Place(t.regions), nil
	}
	origin, _, err := presence.Lookup(t.tx, r.by.Name(r.id))
	return origin.Place(t.regions), err
}

// countServiceFlows returns how many calls it could not count. s is nil if the reporter may not
// report about the service.
func (t *reportTx) countServiceFlows(r *report, s *reportedService, items *serviceItems, caller regions.Place) (uncounted uint64, err error) {
	for _, item := range items.flows() {
		uncounted += item.count
	}
	if s == nil || uncounted == 0 {
		return uncounted, nil
	}
	now := t.tx.Now().UnixMilli()
	clockOffset := now - t.o.Wall().UnixMilli()
	err = t.addCounts(&s.chain, items.service, func(counts *audit.Counts) error {
		for _, item := range items.flows() {
			endpoint, err := t.placeEndpoint(s, items.service, item.flowKey)
			if err != nil {
				return err
			}
			call := regions.Call{Caller: caller, Endpoint: endpoint, Version: item.version, UnixMS: now}
			if item.second > 0 {
				call.UnixMS = min(now, item.second*1000+clockOffset)
			}
			name := cmp.Or(r.by.Service, item.caller)
			result := t.regions.Classify(s.Rule, call)
			if result == residency.Crossing {
				r.result.crossing(items.service, name, caller, endpoint)
			}
			counts.Flow(residency.Flow{Count: item.count, Failed: item.failed, Span: residency.Span{FromMS: call.UnixMS, ToMS: call.UnixMS}, Route: residency.Route{
				Caller: name, CallerRegion: caller.Region, CallerSource: caller.Source, Boundary: caller.Boundary,
				EndpointRegion: endpoint.Region, EndpointSource: endpoint.Source, Result: result,
			}}, time.Minute)
			if missed := t.regions.MissedRule(s.Rule, item.version); missed != 0 && call.UnixMS > missed {
				counts.ResidencyGap(residency.Gap{Reason: residency.Outdated, Caller: name, CallerRegion: caller.Region, Count: 1, LongestMS: uint64(call.UnixMS - missed)})
			}
		}
		uncounted = 0
		return nil
	})
	return uncounted, err
}

// crossing notes a call that left its boundary, for the alarm.
func (r *reportResult) crossing(service, name string, caller, endpoint regions.Place) {
	for i := range r.seen {
		if r.seen[i].Service == service {
			r.seen[i].Crossing = fmt.Sprintf("%s in boundary %s called %s in %s without an exception", cmp.Or(name, "a caller"), caller.Boundary, service, endpoint.Region)
		}
	}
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

// placeEndpoint returns where an endpoint was in the caller's snapshot. A registration that came
// later says nothing about that.
func (t *reportTx) placeEndpoint(s *reportedService, service string, call flowKey) (regions.Place, error) {
	unknown := regions.Place{Source: residency.Unknown}
	if call.endpoint == "" {
		return unknown, nil
	}
	current, loaded := s.registrations[call.endpoint]
	if !loaded {
		registration, err := t.o.Services.Registration(t.tx, service, call.endpoint, s.Version)
		if err != nil {
			return unknown, err
		}
		if registration != nil {
			current = &placedRegistration{registration, t.regions.Endpoint(registration.Region, registration.Address)}
		}
		if s.registrations == nil {
			s.registrations = map[string]*placedRegistration{}
		}
		s.registrations[call.endpoint] = current
	}
	if current != nil && current.AfterVersion < call.version {
		return current.place, nil
	}
	past, err := regions.Past(t.tx, service, call.endpoint)
	for _, registration := range slices.Backward(past) {
		if registration.AfterVersion >= call.version {
			continue
		}
		place := t.regions.Endpoint(registration.Region, registration.Address)
		doubtful := place.Source == residency.Conflict || place.Source == residency.Unknown
		if call.lastResort && !doubtful {
			place.Source = residency.Silent
		}
		return place, nil
	}
	return unknown, err
}

type placedRegistration struct {
	*statev1.PastRegistration
	place regions.Place
}
