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
	// KindFlow has several [Flow] rows, and the period from_ms to to_ms in which hosts received them.
	KindFlow = "call.flow"
	// KindGap has several [Gap] rows, and a period as above.
	KindGap = "residency.gap"
)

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

// Flow counts calls to one service. Each attempt is a call.
type Flow struct {
	Route
	Count  uint64
	Failed uint64 // of Count, those that failed or were cancelled; the endpoint may not have seen them
}

// Reason is why calls may be missing from the flows, or may not have followed the rules.
type Reason string

// The reasons for a gap. Lost batches of reports are entries of the kind stats.gap instead.
const (
	// Outdated is a caller that routed by earlier rules. Count is how often that was noticed, and
	// LongestMS for how long after their change at most. A caller that started from its disk cache
	// was not necessarily running for all of that time.
	Outdated Reason = "outdated"
	// Disconnected counts callers that lost contact with the hosts, LongestMS earlier, without
	// shutting down. They have stopped, or continue with their last snapshot.
	Disconnected Reason = "disconnected"
	// Reconnected counts the disconnected callers that have returned, after at most LongestMS.
	Reconnected Reason = "reconnected"
	// NoReports is a connected caller that has never sent a report. Count has no meaning.
	NoReports Reason = "no_reports"
	// XDS is a connected xDS client, which does not report the endpoints that it calls. Count has
	// no meaning.
	XDS Reason = "xds"
	// Dropped counts calls and other items for which a caller had no room.
	Dropped Reason = "dropped"
	// Rejected counts reported calls that were invalid, or concerned a service that is unknown,
	// corrupt or not shared with the caller.
	Rejected Reason = "rejected"
	// OlderHost means that a host of the cluster neither enforced boundaries nor counted calls.
	// Count has no meaning.
	OlderHost Reason = "older_host"
)

// Gap is a limit of what the flows prove.
type Gap struct {
	Reason       Reason
	Caller       string // its service; empty = unknown
	CallerRegion string // may be empty
	Count        uint64
	LongestMS    uint64
}
