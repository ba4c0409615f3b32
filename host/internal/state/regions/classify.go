package regions

import (
	"github.com/dodona-project/dodona/internal/residency"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const deliveryMS = residency.DeliverySeconds * 1000

// A Call is a reported call to a service.
type Call struct {
	Caller, Endpoint Place
	Version          uint64 // of the caller's snapshot
	UnixMS           int64  // by the store's clock
}

// MissedRule returns when the latest rule took effect that a snapshot does not have, or 0 if it
// has the current rules. policy is that of its service, and may be nil.
func (t *Table) MissedRule(policy *statev1.Policy, version uint64) (unixMS int64) {
	if version == 0 { // unknown
		return 0
	}
	if version < t.Version() {
		unixMS = t.ChangedMS()
	}
	if version <= policy.GetRuleAfterVersion() {
		unixMS = max(unixMS, policy.GetRuleMs())
	}
	return unixMS
}

// Classify relates a call to its caller's boundary.
func (t *Table) Classify(policy *statev1.Policy, c Call) residency.Result {
	excepted := policy.GetPolicy().GetCrossBoundary()
	located := t.Get(c.Caller.Region) != nil || c.Caller.Source == residency.ByAddress
	switch {
	case c.Caller.View() == "" && located:
		return residency.Unbounded
	case c.Caller.Boundary == "":
		return residency.Unplaced
	case c.Endpoint.Source == residency.Unknown, c.Endpoint.Source == residency.Conflict:
		return residency.Unlocated
	case c.Endpoint.Boundary == c.Caller.Boundary:
		return residency.Inside
	case excepted && c.UnixMS+deliveryMS >= policy.ExceptionMs: // an exception does not cover earlier calls
		return residency.Exception
	case t.MissedRule(policy, c.Version) != 0 && c.UnixMS < t.forbiddenSince(policy, c)+deliveryMS:
		return residency.Transition
	}
	return residency.Crossing
}

// forbiddenSince returns the time from which a call to an endpoint outside the boundary was forbidden.
func (t *Table) forbiddenSince(policy *statev1.Policy, c Call) int64 {
	callerJoined := t.boundedMS(c.Caller.Region)
	byAddress := c.Caller.Source == residency.ByAddress || c.Caller.Boundary != t.BoundaryOf(c.Caller.Region)
	if byAddress { // any change of the networks may have placed it
		callerJoined = t.ChangedMS()
	}
	endpointLeft := t.state.ShrunkMs
	if t.Get(c.Endpoint.Region) != nil {
		endpointLeft = min(endpointLeft, t.boundedMS(c.Endpoint.Region))
	}
	var exceptionEnded int64
	if !policy.GetPolicy().GetCrossBoundary() {
		exceptionEnded = policy.GetExceptionMs()
	}
	return max(callerJoined, endpointLeft, exceptionEnded)
}

// boundedMS returns when a region's boundary last changed, or 0.
func (t *Table) boundedMS(region string) int64 {
	if t == nil {
		return 0
	}
	return t.byName[region].GetBoundedMs()
}
