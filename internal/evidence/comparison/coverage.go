package comparison

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// describeCoverage states how much was measured, and what could have been missed.
func describeCoverage(c *donav1.Comparison, a Assessment, stableName string) string {
	if a.Compared == 0 {
		return "no requests were compared with " + stableName + describeUntested(c)
	}
	text := "no worse than " + stableName + " in "
	if t := a.Tolerated; t.Difference != "" {
		text = fmt.Sprintf("worse than %s, but too little for a rollback: %s in %s, against %s; compared ", stableName, t.Difference, t.OnCanary, t.OnStable)
	}
	text += plural(a.Compared, "request", "requests")
	stable := max(meanRate(c.GetAll().GetStable(), classify.Failure), meanRate(c.GetUnidentified().GetStable(), classify.Failure))
	canary := max(meanRate(c.GetAll().GetCanary(), classify.Failure), meanRate(c.GetUnidentified().GetCanary(), classify.Failure))
	background := min(stable, canary) // failures that the canary has repaired hide none of its own
	missed := detectable(a.Compared, background)
	var visitors string
	if a.Sticky {
		text += " from " + plural(a.People, "visitor", visitorsUnit)
		visitors = fmt.Sprintf(", or for up to %.0f%% of visitors,", detectable(a.People, background))
	}
	text += fmt.Sprintf("; failures in up to %.0f%% of requests%s could have been missed", missed, visitors)
	text += describeUntested(c)
	var unmeasured []string
	if c.GetAll().GetStable().GetP50Us()+c.GetUnidentified().GetStable().GetP50Us() == 0 {
		unmeasured = append(unmeasured, "latency")
	}
	if n := c.GetUnidentified().GetCanary().GetRequests(); n > 0 {
		unmeasured = append(unmeasured, fmt.Sprintf("clients, routes and empty responses of %d requests from callers that report no details, or xDS clients (which also report no status)", n))
	}
	if len(unmeasured) > 0 {
		text += "; not measured: " + strings.Join(unmeasured, ", ")
	}
	if len(c.GetAccepted()) > 0 {
		text += "; not compared: " + strings.Join(c.GetAccepted(), ", ")
	}
	return text + describeRoutes(c, maxCoverageLen-len(text))
}

// describeUntested counts the routes that have worked on stable but not on the canary, by cause.
func describeUntested(c *donav1.Comparison) string {
	const shared, cold, few = "that also failed on stable", "that failed during a cold start", "with too few failures to decide"
	routes := map[string]map[uint32]bool{shared: {}, cold: {}, few: {}}
	for _, f := range c.GetFailedRoutes() {
		cause := few
		switch {
		case f.GetStableFailures()+f.GetSharedFailures() > 0:
			cause = shared
		case f.GetColdFailures() == f.GetFailures():
			cause = cold
		}
		routes[cause][classify.RouteHash(f.GetRoute())] = true
	}
	var parts []string
	if n := c.GetUntestedRoutes(); n > 0 {
		parts = append(parts, plural(uint64(n), "route", "routes")+" without a request")
	}
	for _, cause := range []string{few, shared, cold} {
		if n := len(routes[cause]); n > 0 {
			parts = append(parts, plural(uint64(n), "route", "routes")+" "+cause)
		}
	}
	if n := c.GetBlockedAddresses(); n > 0 {
		parts = append(parts, plural(uint64(n), "address", "addresses")+" that only the canary blocks")
	}
	if len(parts) == 0 {
		return ""
	}
	return "; not tested: " + strings.Join(parts, ", ")
}

func plural(n uint64, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprint(n, " ", many)
}

// describeRoutes lists as many of the compared routes as fit in limit bytes, busiest first.
func describeRoutes(c *donav1.Comparison, limit int) string {
	var names []string
	for _, route := range c.GetRoutes() {
		failed := slices.ContainsFunc(c.GetFailedRoutes(), func(f *donav1.FailedRoute) bool { return f.GetRoute() == route.GetRoute() })
		bothServed := min(route.GetCanary().GetRequests(), route.GetStable().GetRequests()) > 0 // not just assigned
		if len(controlled(route)) > 0 && bothServed && !failed {
			names = append(names, route.GetRoute())
		}
	}
	for n := len(names); n > 0; n-- {
		text := "; routes compared: " + strings.Join(names[:n], ", ")
		if n < len(names) {
			text += fmt.Sprintf(" and %d more", len(names)-n)
		}
		if len(text) <= limit {
			return text
		}
	}
	return ""
}

// detectable estimates the smallest additional failure rate, in percent, that n observations
// at an even split usually prove. Each failure that only the canary has doubles the evidence,
// and the noise of background failures must be exceeded by several standard deviations.
func detectable(n uint64, background float64) float64 {
	size := float64(max(n, 1))
	failures := 1.5*math.Log2(serviceEvidence) + 5*math.Sqrt(2*background*size)
	return math.Ceil(100 * min(1, max(failures/size, (minRatio-1)*background)))
}
