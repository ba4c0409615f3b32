package decide

import (
	"cmp"
	"fmt"
	"strings"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// DeniedError means that data residency rules exclude every endpoint. Requests share the value,
// so do not modify it.
type DeniedError struct {
	Service   string
	Policy    []string // regions of the service's policy; empty = any
	RuleID    string   // rule ID of that policy
	Requested []string // regions of the request; empty = any
	Ingress   []string // regions of the ingress rule; empty = any
	Allowed   []string // regions that all three lists allow
	Boundary  string   // the caller's boundary, to which Policy is restricted; empty = none
	// Unplaced means that a boundary exists, and the host cannot tell which one the caller is in.
	// Only Service is then set.
	Unplaced bool

	doubt string // why the caller is unplaced, and the fix
}

// unplacedError returns nil unless a snapshot was made for a caller that cannot be placed.
func unplacedError(s *donav1.ConfigSnapshot, region string) *DeniedError {
	if !s.GetBoundaries().GetUnplaced() {
		return nil
	}
	const declare = "with --region, or WithCaller in the SDK"
	e := &DeniedError{Service: s.GetService(), Unplaced: true}
	_, defined := s.GetBoundaries().GetByRegion()[region]
	switch {
	case region == "":
		e.doubt = "declares no region: set one " + declare + ", or add its network with dona region set"
	case defined:
		e.doubt = fmt.Sprintf("declares region %s, but connects from the network of another boundary: correct the region %s, or the networks with dona region set", region, declare)
	default:
		e.doubt = fmt.Sprintf("declares region %s, which is not defined: correct the name %s, or run dona region set %[1]s with --boundary or --release-callers", region, declare)
	}
	return e
}

// Error names the regions that would have been allowed, or how to place the caller.
func (e *DeniedError) Error() string {
	if e.Unplaced {
		return fmt.Sprintf("residency: no endpoint of service %s, because a boundary exists and the caller %s", e.Service, cmp.Or(e.doubt, "cannot be placed"))
	}
	if e.Boundary != "" {
		return e.regions() + "; the caller is inside boundary " + e.Boundary
	}
	return e.regions()
}

func (e *DeniedError) regions() string {
	if len(e.Allowed) > 0 {
		return fmt.Sprintf("residency: no endpoint in %s (service %s)", strings.Join(e.Allowed, ", "), e.Service)
	}
	var lists []string
	name := func(regions []string, whose string) {
		if len(regions) > 0 {
			lists = append(lists, strings.Join(regions, ", ")+" ("+whose+")")
		}
	}
	policy := "policy"
	if e.RuleID != "" {
		policy += ", rule " + e.RuleID
	}
	name(e.Policy, policy)
	name(e.Requested, "request")
	name(e.Ingress, "ingress rule")
	all := "all of"
	if len(lists) == 2 {
		all = "both"
	}
	return fmt.Sprintf("residency: no endpoint in %s %s: no region is in %s (service %s)", all, strings.Join(lists, " and "), strings.TrimSuffix(all, " of"), e.Service)
}

// UnavailableError means that no endpoint is usable, for a reason other than data residency.
// Requests share the value, so do not modify it.
type UnavailableError struct {
	Service string
	Why     string // human-readable cause
}

// Error names the service and the reason.
func (e *UnavailableError) Error() string {
	return fmt.Sprintf("unavailable: service %s: %s", e.Service, e.Why)
}

// RequestError means that an HTTP request was invalid or its body could not be read.
// It does not count against the endpoint.
type RequestError struct{ Err error }

// Error returns the message of the underlying error.
func (e *RequestError) Error() string { return e.Err.Error() }

// Unwrap returns the underlying error.
func (e *RequestError) Unwrap() error { return e.Err }
