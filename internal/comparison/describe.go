package comparison

import (
	"fmt"
	"math"
	"strings"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// excess estimates how many of the canary's requests had a symptom because of the canary.
func excess(t *donav1.ComparedTraffic, s Symptom) float64 {
	stableRate := float64(find(t.GetStable(), s).GetRequests()) / float64(max(t.GetStable().GetRequests(), 1))
	return float64(find(t.GetCanary(), s).GetRequests()) - stableRate*float64(t.GetCanary().GetRequests())
}

// locate moves a finding to the route that explains most of it, or from a route to the whole
// service if nearly all other requests have the symptom too.
func (f finding) locate(c *donav1.Comparison) finding {
	if f.traffic == c.GetUnidentified() {
		return f
	}
	all, s := c.GetAll(), f.symptom
	for _, route := range c.GetRoutes() {
		if f.traffic.GetRoute() == "" && excess(route, s) > 0.7*max(excess(all, s), excess(f.traffic, s), 1) && !Covers(c.GetAccepted(), difference(s, route.GetRoute())) {
			f.traffic = route
		}
	}
	if own := f.traffic.GetCanary(); f.traffic.GetRoute() != "" {
		others := float64(all.GetCanary().GetRequests()) - float64(own.GetRequests())
		if float64(find(all.GetCanary(), s).GetRequests())-float64(find(own, s).GetRequests()) > nearlyAll*others {
			f.traffic = all
		}
	}
	return f
}

// describe returns a sentence such as "GET /cart returned 404 for 14 of 15 visitors on v2, and
// 0 of 212 on v1".
func (f finding) describe(canaryName, stableName string) string {
	canary, stable := f.traffic.GetCanary(), f.traffic.GetStable()
	own, theirs := find(canary, f.symptom), find(stable, f.symptom)
	subject, clients := f.traffic.GetRoute(), "requests"
	if subject == "" {
		subject = "the service"
	}
	if canary.GetStickyClients() > 0 {
		clients = "visitors"
	}
	affected := func(count *donav1.SymptomCount) uint64 {
		return atLevel(count.GetClients(), 0) + atLevel(count.GetEarlierClients(), 0)
	}
	text := fmt.Sprintf("%s %s for %d of %d %s on %s, and %d of %d on %s", subject, predicate(f.symptom, own.GetCode()),
		affected(own), canary.GetClients(), clients, canaryName, affected(theirs), stable.GetClients(), stableName)
	switch {
	case f.symptom == Slow && canary.GetP50Us() >= 2*stable.GetP50Us() && stable.GetP50Us() > 0:
		text += fmt.Sprintf(" (median %s against %s)", duration(canary.GetP50Us()), duration(stable.GetP50Us()))
	case f.symptom == Slow && canary.GetP90Us() > 0:
		text += fmt.Sprintf(" (p90 %s against %s)", duration(canary.GetP90Us()), duration(stable.GetP90Us()))
	case canary.GetStickyClients() > 0 && affected(theirs) > 0:
		text += fmt.Sprintf(" (on average in %.1f%% of a visitor's requests, against %.1f%%)", 100*meanRate(canary, f.symptom), 100*meanRate(stable, f.symptom))
	}
	return text
}

func predicate(s Symptom, code string) string {
	switch {
	case s == Slow:
		return "was slow"
	case s == Empty:
		return "returned an empty response"
	case s == RedirectLoop:
		return "redirected to itself"
	case s == Redirect:
		return "redirected"
	case s == Failure && code == "":
		return "failed"
	case s == Failure:
		return "failed (" + code + ")"
	case code == "":
		return "returned " + s.String()
	}
	return "returned " + code
}

func duration(us uint64) time.Duration {
	return max(time.Duration(us)*time.Microsecond, time.Millisecond).Round(time.Millisecond)
}

// describeCoverage states how much was measured, and what could have been missed.
func describeCoverage(c *donav1.Comparison, a Assessment, stableName string) string {
	if a.Compared == 0 {
		return "no requests were compared with " + stableName
	}
	text := fmt.Sprintf("no worse than %s in %d requests", stableName, a.Compared)
	background := max(meanRate(c.GetAll().GetStable(), Failure), meanRate(c.GetUnidentified().GetStable(), Failure))
	missed := detectable(a.Compared, background)
	if c.GetAll().GetCanary().GetRequests() == 0 {
		missed = max(missed, 100*unidentifiedMargin)
	}
	var visitors string
	if a.Sticky {
		text += fmt.Sprintf(" from %d visitors", a.ComparedClients)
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
	return text
}

// detectable estimates the smallest additional failure rate, in percent, that n observations
// at an even split usually prove. Each failure that only the canary has doubles the evidence,
// and the noise of background failures must be exceeded by several standard deviations.
func detectable(n uint64, background float64) float64 {
	size := float64(max(n, 1))
	failures := 1.5*math.Log2(serviceEvidence) + 5*math.Sqrt(2*background*size)
	return math.Ceil(100 * min(1, max(failures/size, (minRatio-1)*background)))
}
