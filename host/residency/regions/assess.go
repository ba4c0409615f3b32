package regions

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"

	"github.com/dodona-project/dodona/internal/protocol/residency"
	"github.com/dodona-project/dodona/internal/spec/limits"
)

// Origin is what places a caller.
type Origin struct {
	Region string // as it declares it
	IP     netip.Addr
}

// Unseen describes a time for which the hosts may not have all of a caller's calls.
type Unseen struct {
	Origin
	Services []string // that it watches; empty = it may watch any
	// OldestVersion is at most the version of each snapshot that it had when the span began.
	// 0 = unknown, so it may have had any earlier rules.
	OldestVersion uint64
	// ExemptServices are those whose snapshots then let it leave its boundary. The list is complete
	// if HasAccount is set. Otherwise OldestVersion decides, so it should be that of the one service.
	ExemptServices []string
	HasAccount     bool
	// ContactMS is the last time at which it can have received a snapshot. 0 = the end of the span.
	ContactMS int64
	Span      residency.Span
	// RulesOnly asks about the rules that the caller has confirmed, and not about its calls just before
	// that. The clocks are too coarse to order a prompt confirmation and the change that it confirms.
	RulesOnly bool
}

// Assess returns the worst that a caller's unseen calls can have done, by the rules of their time.
// boundary is the one that the caller was in, and is empty unless that is known and was the only one.
func (l *Timeline) Assess(u Unseen) (risk residency.Risk, boundary string, err error) {
	u.ContactMS = max(cmp.Or(u.ContactMS, u.Span.ToMS), u.Span.FromMS)
	views, known := l.views(u)
	switch {
	case !known:
		return residency.MayCross, "", nil
	case len(views) == 0:
		return residency.Uncounted, "", nil
	case len(views) == 1 && views[0] != UnplacedView:
		boundary = views[0]
	}
	if l.overlapsLoss(u.Span) || l.mayHaveLooserTable(u) {
		return residency.MayCross, boundary, nil
	}
	risk, err = l.exceptionRisk(u)
	return risk, boundary, err
}

// views returns the distinct views that restricted the caller in the span.
func (l *Timeline) views(u Unseen) (views []string, known bool) {
	for _, e := range l.eras {
		if !e.Overlaps(u.Span) {
			continue
		}
		if e.unknown {
			return nil, false
		}
		if view := e.table.Caller(u.Region, u.IP).View(); view != "" && !slices.Contains(views, view) {
			views = append(views, view)
		}
	}
	return views, true
}

func (l *Timeline) overlapsLoss(span residency.Span) bool {
	for _, lost := range l.history.state.Losses {
		if span.Overlaps(residency.Span{FromMS: lost.FromMs, ToMS: lost.ToMs}) {
			return true
		}
	}
	return false
}

// mayHaveLooserTable reports whether a table that the caller can have had allowed it something that
// a later table of the span forbids.
func (l *Timeline) mayHaveLooserTable(u Unseen) bool {
	eras := l.eras[l.eraOf(u.OldestVersion):]
	places := make([]Place, len(eras))
	for i, e := range eras {
		places[i] = e.table.Caller(u.Region, u.IP)
	}
	for i, held := range eras {
		if i > 0 && held.FromMS > u.ContactMS {
			break
		}
		excluded := false
		for j := i + 1; j < len(eras); j++ {
			excluded = excluded || eras[j-1].unknown || eras[j-1].excludedEndpoints
			restricts := places[j].View() != "" && eras[j].Overlaps(u.Span)
			if restricts && (excluded || tightens(held.table, eras[j].table, places[i], places[j])) {
				return true
			}
		}
	}
	return false
}

// tightens reports whether a caller that the later table restricts has lost a region.
func tightens(earlier, later *Table, was, is Place) bool {
	if was.Boundary == "" {
		return !was.Unplaced || !is.Unplaced
	}
	return slices.ContainsFunc(earlier.Members(was.Boundary), func(region string) bool {
		return is.Unplaced || later.BoundaryOf(region) != is.Boundary
	})
}

func (l *Timeline) exceptionRisk(u Unseen) (residency.Risk, error) {
	services, err := l.watched(u)
	if err == nil {
		err = l.loadServices(services...)
	}
	if err != nil {
		return residency.MayCross, err
	}
	if forgotten := l.history.state.Forgotten; forgotten != nil {
		anyEarlier := grant{Span: residency.Span{ToMS: forgotten.EndedMs}, endedVersion: forgotten.EndedVersion}
		if u.mayHold(anyEarlier) {
			return residency.MayCross, nil
		}
	}
	risk := residency.Uncounted
	for _, service := range services {
		risk = risk.Or(l.services[service].risk(u, slices.Contains(u.ExemptServices, service)))
	}
	return risk, nil
}

// watched returns the services whose exceptions can concern a caller.
func (l *Timeline) watched(u Unseen) (services []string, err error) {
	services = u.Services
	if len(services) == 0 {
		services, err = Exceptions(l.tx)
		services = slices.AppendSeq(services, maps.Keys(l.history.exceptions))
	}
	invalid := func(service string) bool { return limits.Service(service) != nil }
	return slices.DeleteFunc(slices.Concat(services, u.ExemptServices), invalid), err
}

// risk returns what the service's exceptions allowed. exempt is whether the caller has reported one.
func (s serviceRules) risk(u Unseen, exempt bool) residency.Risk {
	inForce := func(g grant) bool { return g.FromMS <= u.Span.FromMS+deliveryMS && g.ToMS > u.Span.ToMS }
	if s.corrupt || exempt && !slices.ContainsFunc(s.grants, inForce) {
		return residency.MayCross
	}
	risk := residency.Uncounted
	for _, g := range s.grants {
		switch {
		case !u.mayHold(g):
		case g.ToMS <= u.Span.ToMS:
			return residency.MayCross
		default:
			risk = residency.MayBeExempt
		}
	}
	if exempt {
		return residency.MayBeExempt
	}
	return risk
}

// mayHold reports whether the caller can have had an exception that it has not reported.
func (u Unseen) mayHold(g grant) bool {
	confirmedMS := u.Span.FromMS
	if u.RulesOnly {
		confirmedMS += deliveryMS
	}
	switch {
	case g.FromMS > u.ContactMS:
		return false
	case g.ToMS > confirmedMS:
		return true
	case u.OldestVersion >= g.endedVersion:
		return false
	}
	// An account would have listed it, unless the grant was still on its way.
	return !u.HasAccount || g.FromMS >= u.Span.FromMS-deliveryMS
}
