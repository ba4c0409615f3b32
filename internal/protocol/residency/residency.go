// Package residency defines the audit entries that record where calls went. The host writes
// them, and dona attest verify and the console's picture read them. See docs/reference/formats.md.
package residency

// The kinds of entry. Changes of the rules are in the chain @host, and flows in the chain of the
// service that was called. Gaps can be in either.
const (
	// KindRegionSet has region, boundary and networks. It also has previous_boundary and
	// previous_networks or, for a new region, created. forced marks a change with listed effects.
	KindRegionSet = "region.set"
	// KindRegionDelete has region, previous_boundary, previous_networks and forced.
	KindRegionDelete = "region.delete"
	// KindException has service and granted, which is "true" or "false".
	KindException = "boundary.exception"
	// KindForget has count, callers and reason: an admin declared missing callers gone.
	KindForget = "caller.forget"
	// KindFlow has several [Flow] rows. from_ms to to_ms covers their spans, and when hosts received them.
	KindFlow = "call.flow"
	// KindGap has several [Gap] rows, and a period as above.
	KindGap = "residency.gap"
)

// RestoreReason is the reason of an entry for a rule that the hosts wrote back to their store.
const RestoreReason = "restored after the store lost it"

// Source is how a region is known.
type Source string

// The sources of a caller's or an endpoint's region.
const (
	Checked   Source = "network"   // it is declared, and the address lies in that region's networks and in no other's
	Declared  Source = "declared"  // no network confirms or contradicts it
	Undefined Source = "undefined" // it is declared, but no region of that name is defined; it may be a typo
	Conflict  Source = "conflict"  // it is declared, but the address lies only in other regions' networks
	ByAddress Source = "address"   // a caller declared no defined region, and its address placed it
	Silent    Source = "silent"    // an endpoint had lost contact with the hosts, so another program may have had its address
	Unknown   Source = "unknown"   // there is no region
)

// Result is how a call relates to its caller's boundary, by the rules at the time of the call.
type Result string

// The results of a flow.
const (
	Inside    Result = "inside"    // the endpoint is inside the caller's boundary
	Crossing  Result = "crossing"  // it is outside, and no exception allows that
	Exception Result = "exception" // it is outside, and the service has cross_boundary
	// Transition is a call to an endpoint outside that was made before the rule, or within
	// [DeliverySeconds] of it by a caller that had not received it yet.
	Transition Result = "transition"
	Unbounded  Result = "unbounded" // the caller's region is in no boundary
	Unplaced   Result = "unplaced"  // the caller's boundary is not known
	// Unlocated is a call from inside a boundary to an endpoint whose region is unknown or in conflict.
	Unlocated Result = "unlocated"
)

// DeliverySeconds is how long after a change of the rules a call by the earlier ones is a
// [Transition]. It covers the delivery, and the precision of a caller's timestamps.
const DeliverySeconds = 5

// Route is what the calls of a flow have in common, besides the service.
type Route struct {
	Caller         string // its service; empty = unknown
	CallerRegion   string // may be empty
	CallerSource   Source
	Boundary       string // the caller's; empty = none
	EndpointRegion string // may be empty
	EndpointSource Source
	Result         Result
}

// Flow counts calls to one service. Each attempt is a call. Its span reaches from the first to the
// last moment at which one of them ended or was open, however much later they were reported.
type Flow struct {
	Route
	Count  uint64 // that ended
	Failed uint64 // of Count, those that failed or were cancelled; the endpoint may not have seen them
	Open   uint64 // streams and other long calls: the most that one caller had open at a time
	Span
}

// Merge adds a flow with the same route.
func (f *Flow) Merge(other Flow) {
	Add(&f.Count, other.Count)
	Add(&f.Failed, other.Failed)
	f.Open = max(f.Open, other.Open)
	f.Include(other.Span)
}
