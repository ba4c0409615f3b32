package comparison

import (
	"fmt"
	"math"
	"strings"

	"github.com/dodona-project/dodona/internal/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// describeCoverage states how much was measured, and what could have been missed.
func describeCoverage(c *donav1.Comparison, a Assessment, stableName string) string {
	if a.Compared == 0 {
		return "no requests were compared with " + stableName
	}
	text := fmt.Sprintf("no worse than %s in %d requests", stableName, a.Compared)
	stable := max(meanRate(c.GetAll().GetStable(), classify.Failure), meanRate(c.GetUnidentified().GetStable(), classify.Failure))
	canary := max(meanRate(c.GetAll().GetCanary(), classify.Failure), meanRate(c.GetUnidentified().GetCanary(), classify.Failure))
	background := min(stable, canary) // failures that the canary has repaired hide none of its own
	missed := detectable(a.Compared, background)
	if c.GetAll().GetCanary().GetRequests() == 0 {
		missed = max(missed, 100*unidentifiedMargin)
	}
	var visitors string
	if a.Sticky {
		unit := visitorsUnit
		if a.ComparedClients == 1 {
			unit = "visitor"
		}
		text += fmt.Sprintf(" from %d %s", a.ComparedClients, unit)
		visitors = fmt.Sprintf(", or for up to %.0f%% of visitors,", detectable(a.ComparedClients, background))
	}
	text += fmt.Sprintf("; failures in up to %.0f%% of requests%s could have been missed", missed, visitors)
	var unmeasured []string
	if c.GetAll().GetStable().GetP50Us()+c.GetUnidentified().GetStable().GetP50Us() == 0 {
		unmeasured = append(unmeasured, "latency")
	}
	if n := c.GetUnidentified().GetCanary().GetRequests(); n > 0 {
		unmeasured = append(unmeasured, fmt.Sprintf("clients, routes and empty responses of %d requests from older callers or xDS clients (which also report no status)", n))
	}
	if len(unmeasured) > 0 {
		text += "; not measured: " + strings.Join(unmeasured, ", ")
	}
	if len(c.GetAccepted()) > 0 {
		text += "; not compared: " + strings.Join(c.GetAccepted(), ", ")
	}
	return text + describeRoutes(c, maxCoverageLen-len(text))
}

// describeRoutes lists as many of the compared routes as fit in limit bytes, busiest first.
func describeRoutes(c *donav1.Comparison, limit int) string {
	var names []string
	for _, route := range c.GetRoutes() {
		if len(controlled(route)) > 0 {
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
