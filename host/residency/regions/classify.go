package regions

import (
	"slices"

	"github.com/dodona-project/dodona/internal/protocol/residency"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const deliveryMS = residency.DeliverySeconds * 1000

// A Call is a reported call to a service.
type Call struct {
	Origin
	Service  string
	Policy   *statev1.Policy           // the service's current one; may be nil
	Endpoint *statev1.PastRegistration // nil = unknown
	Silent   bool                      // the endpoint had lost contact with the hosts
	Unnamed  bool                      // the caller follows its snapshot, but cannot name the endpoint
	Version  uint64                    // of the caller's snapshot; 0 = unknown
	Span     residency.Span
}

// severity orders the results, from the least serious.
var severity = map[residency.Result]int{
	residency.Exception: 1, residency.Unlocated: 2, residency.Transition: 3, residency.Crossing: 4,
}

// Classify relates a call that ended within its span to the boundary that its caller was in. If the
// regions changed around that time, the more serious result applies. The route has no Caller.
func (l *Timeline) Classify(c Call) (route residency.Route) {
	grants := l.history.grants(c.Service, c.Policy)
	first := max(l.eraAt(c.Span.FromMS), l.eraOf(c.Version))
	last := max(l.eraAt(c.Span.ToMS+deliveryMS), first) // the caller's clock may be a little behind
	for i := first; i <= last; i++ {
		next := l.route(l.knownFrom(i), grants, c)
		if severity[next.Result] >= severity[route.Result] {
			route = next
		}
	}
	return route
}

// ClassifyOpen is Classify for a call that was open during all of its span. It returns a flow for
// each part of that time in which the rules gave another result, without counts.
func (l *Timeline) ClassifyOpen(c Call) (parts []residency.Flow) {
	grants := l.history.grants(c.Service, c.Policy)
	starts := l.partStarts(c.Span, grants)
	end := c.Span.ToMS
	for i, start := range starts {
		c.Span = residency.Span{FromMS: start, ToMS: start}
		// It may have begun under the rules of its snapshot, and have a clock that is a little behind.
		index := max(l.eraAt(start), min(l.eraOf(c.Version), l.eraAt(start+deliveryMS)))
		part := residency.Flow{Route: l.route(l.knownFrom(index), grants, c), Span: residency.Span{FromMS: start, ToMS: end}}
		if i+1 < len(starts) {
			part.ToMS = starts[i+1] - 1
		}
		if n := len(parts); n > 0 && parts[n-1].Route == part.Route {
			parts[n-1].ToMS = part.ToMS
			continue
		}
		parts = append(parts, part)
	}
	return parts
}

// partStarts returns the start of a span, and the times in it at which a call's result can change.
func (l *Timeline) partStarts(span residency.Span, grants []grant) []int64 {
	starts := []int64{span.FromMS}
	addChange := func(changedMS int64) {
		for _, ms := range []int64{changedMS, changedMS + deliveryMS} {
			if ms > span.FromMS && ms <= span.ToMS {
				starts = append(starts, ms)
			}
		}
	}
	for _, e := range l.eras {
		addChange(e.FromMS)
	}
	for _, g := range grants {
		addChange(g.FromMS)
		if g.ToMS != forever {
			addChange(g.ToMS)
		}
	}
	slices.Sort(starts)
	return slices.Compact(starts)
}

func (l *Timeline) route(t *Table, grants []grant, c Call) residency.Route {
	caller, endpoint := t.Caller(c.Region, c.IP), t.Endpoint(c.Endpoint.GetRegion(), c.Endpoint.GetAddress())
	doubtful := endpoint.Source == residency.Conflict || endpoint.Source == residency.Unknown
	if c.Silent && !doubtful {
		endpoint.Source = residency.Silent
	}
	route := residency.Route{
		CallerRegion: caller.Region, CallerSource: caller.Source, Boundary: caller.Boundary,
		EndpointRegion: endpoint.Region, EndpointSource: endpoint.Source,
	}
	located := t.Get(caller.Region) != nil || caller.Source == residency.ByAddress
	switch {
	case caller.View() == "" && (located || !t.Defined()):
		route.Result = residency.Unbounded
	case caller.Boundary == "":
		route.Result = residency.Unplaced
	case c.Unnamed && l.allowedNoCrossing(grants, c):
		route.Result = residency.Inside
	case doubtful:
		route.Result = residency.Unlocated
	case endpoint.Boundary == caller.Boundary:
		route.Result = residency.Inside
	default:
		route.Result = t.outside(grants, c, t.forbiddenSince(caller, endpoint))
	}
	return route
}

// allowedNoCrossing reports whether the rules kept a caller inside during all of a span.
func (l *Timeline) allowedNoCrossing(grants []grant, c Call) bool {
	exempt := func(g grant) bool { return g.FromMS <= c.Span.ToMS && g.ToMS >= c.Span.FromMS-deliveryMS }
	u := Unseen{Origin: c.Origin, OldestVersion: l.VersionAt(c.Span.FromMS), ContactMS: c.Span.ToMS, Span: c.Span}
	return !slices.ContainsFunc(grants, exempt) && !l.mayHaveLooserTable(u)
}

// outside classifies a call to an endpoint that the table has forbidden its caller since forbiddenMS.
func (t *Table) outside(grants []grant, c Call, forbiddenMS int64) residency.Result {
	missedRule := c.Version < t.Version()
	for _, g := range grants {
		if c.Span.ToMS+deliveryMS < g.FromMS { // an exception does not cover earlier calls
			continue
		}
		if c.Span.ToMS < g.ToMS && !g.startUnknown {
			return residency.Exception
		}
		forbiddenMS = max(forbiddenMS, g.ToMS)
		missedRule = missedRule || c.Version < g.endedVersion
	}
	if missedRule && c.Version != 0 && c.Span.FromMS < forbiddenMS+deliveryMS {
		return residency.Transition
	}
	return residency.Crossing
}

// forbiddenSince returns the time from which the regions put an endpoint outside a caller's boundary.
func (t *Table) forbiddenSince(caller, endpoint Place) int64 {
	callerJoined := t.boundedMS(caller.Region)
	byAddress := caller.Source == residency.ByAddress || caller.Boundary != t.BoundaryOf(caller.Region)
	if byAddress { // any change of the networks may have placed it
		callerJoined = t.ChangedMS()
	}
	endpointLeft := t.state.ShrunkMs
	if t.Get(endpoint.Region) != nil {
		endpointLeft = min(endpointLeft, t.boundedMS(endpoint.Region))
	}
	return max(callerJoined, endpointLeft)
}

// boundedMS returns when a region's boundary last changed, or 0.
func (t *Table) boundedMS(region string) int64 {
	if t == nil {
		return 0
	}
	return t.byName[region].GetBoundedMs()
}
