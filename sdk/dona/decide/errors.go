package decide

import (
	"fmt"
	"strings"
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
}

// Error names the regions that would have been allowed.
func (e *DeniedError) Error() string {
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
