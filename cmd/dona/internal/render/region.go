package render

import (
	"fmt"
	"slices"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Regions lists the regions, and the services that are exempt from their boundaries.
func (s Style) Regions(reply *donav1.ListRegionsReply) []string {
	out := []string{"no regions are defined"}
	if len(reply.GetRegions()) > 0 {
		t := &table{}
		t.add("REGION", "BOUNDARY", "NETWORKS")
		for _, r := range reply.GetRegions() {
			t.add(Clean(r.GetName()), dash(r.GetBoundary()), list(r.GetNetworks(), "-"))
		}
		out = t.lines(s)
	}
	if exempt := reply.GetCrossBoundaryServices(); len(exempt) > 0 {
		out = append(out, "", "calls to these services may leave a boundary: "+list(exempt, ""))
	}
	return out
}

// RegionEffect lists what a change takes out of service, and the callers that it releases.
func (s Style) RegionEffect(c *donav1.RegionChange) (out []string) {
	section := func(applied, proposed string, t *table) {
		if len(t.rows) > 1 {
			t.indent = "  "
			out = append(out, s.Warn(byState(c, applied, proposed)))
			out = append(append(out, t.lines(s)...), "")
		}
	}
	section("These callers have been released:", "These callers would be released:", releasedCallers(c.GetReleasedCallers()))
	section("These callers have lost a service:", "These callers would lose a service:", lostServices(c))
	section("These ingress rules have no endpoint:", "These ingress rules would have no endpoint:", lostIngresses(c.GetLostIngresses()))
	section("These endpoints get no traffic:", "These endpoints would get no traffic:", excludedEndpoints(c.GetExcludedEndpoints()))
	if n := c.GetOmitted(); n > 0 {
		out = append(out, fmt.Sprintf("and %d more", n), "")
	}
	return out
}

// RegionChange shows the effect of a change, and then its result.
func (s Style) RegionChange(c *donav1.RegionChange) []string {
	out := s.RegionEffect(c)
	before, after := c.GetPrevious(), c.GetRegion()
	if left := before.GetBoundary(); left != "" && left != after.GetBoundary() {
		verb := byState(c, "has left", "would leave")
		out = append(out, s.Warn(fmt.Sprintf("%s %s boundary %s", Clean(before.GetName()), verb, Clean(left))))
	}
	if after == nil {
		return append(out, byState(c, "deleted region ", "would delete region ")+Clean(before.GetName()))
	}
	boundary := "no boundary"
	if after.GetBoundary() != "" {
		boundary = "boundary " + Clean(after.GetBoundary())
	}
	networks := "no networks"
	if len(after.GetNetworks()) > 0 {
		networks = "networks " + list(after.GetNetworks(), "")
	}
	return append(out, fmt.Sprintf("%s %s in %s, with %s", Clean(after.GetName()), byState(c, "is", "would be"), boundary, networks))
}

func byState(c *donav1.RegionChange, applied, proposed string) string {
	if c.GetApplied() {
		return applied
	}
	return proposed
}

func releasedCallers(all []*donav1.ReleasedCaller) *table {
	t := &table{right: columns(2)}
	t.add("CALLER", "REGION", "INSTANCES", "BEFORE", "AFTER")
	reach := func(boundary, otherwise string) string {
		if boundary == "" {
			return otherwise
		}
		return "boundary " + Clean(boundary)
	}
	for _, r := range all {
		t.add(dash(r.GetCaller()), dash(r.GetCallerRegion()), fmt.Sprint(r.GetInstances()),
			reach(r.GetPreviousBoundary(), "no endpoint"), reach(r.GetBoundary(), "any region"))
	}
	return t
}

func lostServices(c *donav1.RegionChange) *table {
	t := &table{right: columns(2)}
	t.add("CALLER", "REGION", "INSTANCES", "SERVICE", "REASON")
	for _, l := range c.GetLostServices() {
		reason := "its endpoints are excluded"
		hasExcluded := slices.ContainsFunc(c.GetExcludedEndpoints(), func(e *donav1.ExcludedEndpoint) bool { return e.GetService() == l.GetService() })
		if l.GetUnplaced() {
			reason = "its region is missing, undefined or contradicted"
		} else if l.GetBoundary() != "" {
			reason = "no endpoint inside boundary " + Clean(l.GetBoundary())
		} else if !hasExcluded && c.GetOmitted() == 0 { // otherwise only a TCP service keeps these callers out
			reason = "they must use the same primary as every boundary: dona policy set " + Clean(l.GetService()) + " --primary ENDPOINT --primary-for " + orDefault(l.GetCallerRegion(), "REGION")
		}
		t.add(dash(l.GetCaller()), dash(l.GetCallerRegion()), fmt.Sprint(l.GetInstances()), Clean(l.GetService()), reason)
	}
	return t
}

func lostIngresses(all []*donav1.Ingress) *table {
	t := &table{}
	t.add("RULE", "SERVICE", "ALLOWED REGIONS")
	for _, r := range all {
		t.add(Clean(r.GetHost()+r.GetPathPrefix()), Clean(r.GetService()), list(r.GetAllowedRegions(), "any"))
	}
	return t
}

func excludedEndpoints(all []*donav1.ExcludedEndpoint) *table {
	t := &table{}
	t.add("SERVICE", "ENDPOINT", "ADDRESS", "DECLARES", "ADDRESS IS IN")
	for _, x := range all {
		e := x.GetEndpoint()
		t.add(Clean(x.GetService()), Clean(e.GetId()), Clean(e.GetAddress()), dash(e.GetRegion()), list(x.GetAddressRegions(), "-"))
	}
	return t
}
