package comparison

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A route explains a finding if it has this share of the excess.
const explainedShare = 0.7

// excess estimates how many of the canary's requests had a symptom because of the canary.
func excess(t *donav1.ComparedTraffic, s classify.Symptom) float64 {
	stableRate := float64(find(t.GetStable(), s).GetRequests()) / float64(max(t.GetStable().GetRequests(), 1))
	return float64(find(t.GetCanary(), s).GetRequests()) - stableRate*float64(t.GetCanary().GetRequests())
}

// worstRoute returns the route with the largest excess of a symptom, or nil.
func worstRoute(c *donav1.Comparison, s classify.Symptom) (worst *donav1.ComparedTraffic) {
	most := 1.0
	for _, route := range slices.Concat(c.GetRoutes(), c.GetRejectedRoutes()) {
		if n := excess(route, s); n > most && !classify.Covers(c.GetAccepted(), difference(s, route.GetRoute())) {
			worst, most = route, n
		}
	}
	return worst
}

// locate returns the route that explains most of a finding, or the whole service if nearly all
// requests outside the route have the symptom too.
func (f finding) locate(c *donav1.Comparison) *donav1.ComparedTraffic {
	all, s, located := c.GetAll(), f.symptom, f.traffic
	ofService := f.kind == afterMoves || f.kind == slowTail || f.kind == doubledMedian
	if located == c.GetUnidentified() || ofService {
		return located
	}
	route := worstRoute(c, s)
	if located.GetRoute() == "" && excess(route, s) > explainedShare*max(excess(all, s), excess(located, s), 1) {
		located = route
	}
	if located.GetRoute() == "" && f.concern == Proven {
		located = cmp.Or(onlyChangedRoute(c, s), located)
	}
	if located.GetRoute() != "" {
		own := located.GetCanary()
		others := float64(all.GetCanary().GetRequests()) - float64(own.GetRequests())
		if float64(find(all.GetCanary(), s).GetRequests())-float64(find(own, s).GetRequests()) > nearlyAll*others {
			return all
		}
	}
	return located
}

// onlyChangedRoute returns a changed route if the canary otherwise has the symptom only where stable
// has it too, and nil otherwise. By chance, a small canary can get many of a scanner's requests.
func onlyChangedRoute(c *donav1.Comparison, s classify.Symptom) (changed *donav1.ComparedTraffic) {
	var explained uint64
	for _, route := range slices.Concat(c.GetRoutes(), c.GetRejectedRoutes()) {
		affected := find(route.GetCanary(), s).GetRequests()
		accepted := classify.Covers(c.GetAccepted(), difference(s, route.GetRoute()))
		candidate := !accepted && affected >= minAffected && routeChanged(route, s)
		switch {
		case candidate && changed == nil:
			changed = route
			explained += affected
		case usualOnRoute(route, s):
			explained += affected
		}
	}
	if explained < find(c.GetAll().GetCanary(), s).GetRequests() {
		return nil
	}
	return changed
}

// usualOnRoute reports whether stable has the symptom too, and chance may explain a higher rate on the
// canary. It counts requests, because a route's sample of clients can miss a real difference.
func usualOnRoute(route *donav1.ComparedTraffic, s classify.Symptom) bool {
	clearlyWorse := requestEvidence(route.GetPeriods(), s) >= math.Log(serviceEvidence)
	return find(route.GetStable(), s) != nil && !clearlyWorse
}

// counts are the numbers in a reason.
type counts struct {
	unit                   string
	canaryAffected, canary uint64
	stableAffected, stable uint64
}

const visitorsUnit = "visitors"

func visitorCounts(t *donav1.ComparedTraffic, s classify.Symptom) counts {
	n := counts{unit: visitorsUnit}
	n.canaryAffected, n.canary = Visitors(t, true, s.String())
	n.stableAffected, n.stable = Visitors(t, false, s.String())
	return n
}

func requestCounts(t *donav1.ComparedTraffic, s classify.Symptom) counts {
	canary, stable := t.GetCanary(), t.GetStable()
	return counts{"requests", find(canary, s).GetRequests(), canary.GetRequests(), find(stable, s).GetRequests(), stable.GetRequests()}
}

// showDifference reports whether a reader can see from the counts that the canary is worse.
func (n counts) showDifference() bool {
	if n.canaryAffected == 0 || n.stable == 0 {
		return false
	}
	return matters(float64(n.canaryAffected)/float64(n.canary), float64(n.stableAffected)/float64(n.stable), 0)
}

// describe returns a sentence such as "GET /cart returned 404 for 14 of 15 visitors on v2, and
// 0 of 212 on v1", and the traffic that its numbers come from.
//
// It uses the first counts that show the difference. Those of visitors do not if all of them
// have the symptom now and then, and no totals do if the rate changed along with the canary's
// share. The rates that were tested always do.
func (f finding) describe(c *donav1.Comparison, canaryName, stableName string) (string, *donav1.ComparedTraffic) {
	if f.kind == slowTail || f.kind == doubledMedian {
		return f.describeLatency(canaryName, stableName) + f.example(c, f.traffic), f.traffic
	}
	for _, t := range []*donav1.ComparedTraffic{f.subject(), f.traffic} {
		for _, n := range []counts{visitorCounts(t, f.symptom), requestCounts(t, f.symptom)} {
			if !n.showDifference() {
				continue
			}
			text := fmt.Sprintf("%s for %d of %d %s on %s, and %d of %d on %s", statement(t, f.symptom),
				n.canaryAffected, n.canary, n.unit, canaryName, n.stableAffected, n.stable, stableName)
			return text + f.magnitude(t, n) + f.example(c, t), t
		}
	}
	return f.describeWithoutCounts(c, canaryName, stableName) + f.example(c, f.traffic), f.traffic
}

func (f finding) describeWithoutCounts(c *donav1.Comparison, canaryName, stableName string) string {
	t := f.traffic
	what := statement(t, f.symptom)
	switch n := requestCounts(t, f.symptom); {
	case f.kind == higherMedian:
		return fmt.Sprintf("%s on %s%s", what, canaryName, latencies(t))
	case f.kind == fewNormalResponses:
		canary, ofCanary := normalResponses(t.GetCanary(), c.GetAccepted())
		stable, ofStable := normalResponses(t.GetStable(), c.GetAccepted())
		return fmt.Sprintf("the service responded normally to %.0f of %.0f requests on %s, and %.0f of %.0f on %s", canary, ofCanary, canaryName, stable, ofStable, stableName)
	case n.stable == 0:
		return fmt.Sprintf("%s for %d of %d requests on %s, and %s had no requests", what, n.canaryAffected, n.canary, canaryName, stableName)
	}
	return fmt.Sprintf("%s for %.1f%% of an average client's requests on %s, and %.1f%% on %s", what, 100*f.canaryRate, canaryName, 100*f.stableRate, stableName)
}

// describeMoves describes a finding of lostSessions.
func (f finding) describeMoves(canaryName, stableName string) string {
	moved, stayed := fmt.Sprintf("%.1f%% of", 100*f.canaryRate), fmt.Sprintf("%.1f%%", 100*f.stableRate)
	if n := requestCounts(f.traffic, f.symptom); n.showDifference() {
		moved, stayed = fmt.Sprintf("%d of %d", n.canaryAffected, n.canary), fmt.Sprintf("%d of %d", n.stableAffected, n.stable)
	}
	return fmt.Sprintf("%s for %s first requests after a visitor moved between %s and %s, and %s after a visitor stayed; the versions may reject each other's sessions",
		statement(f.traffic, f.symptom), moved, stableName, canaryName, stayed)
}

// magnitude adds how slow the canary was, or how often a visitor had a symptom that stable has too.
func (f finding) magnitude(t *donav1.ComparedTraffic, n counts) string {
	canary, stable := meanRate(t.GetCanary(), f.symptom), meanRate(t.GetStable(), f.symptom)
	switch {
	case f.symptom == classify.Slow:
		return latencies(t)
	case n.unit == visitorsUnit && n.stableAffected > 0 && matters(canary, stable, margins[f.symptom].service):
		return fmt.Sprintf(" (on average in %.1f%% of a visitor's requests, against %.1f%%)", 100*canary, 100*stable)
	}
	return ""
}

func latencies(t *donav1.ComparedTraffic) string {
	canary, stable := t.GetCanary(), t.GetStable()
	switch {
	case slowAt(t, (*donav1.Cohort).GetP50Us):
		return fmt.Sprintf(" (median %s against %s)", duration(canary.GetP50Us()), duration(stable.GetP50Us()))
	case slowAt(t, (*donav1.Cohort).GetP90Us):
		return fmt.Sprintf(" (p90 %s against %s)", duration(canary.GetP90Us()), duration(stable.GetP90Us()))
	}
	return ""
}

// example names a route for a reason that is about the whole service.
func (f finding) example(c *donav1.Comparison, described *donav1.ComparedTraffic) string {
	route := worstRoute(c, f.symptom)
	if route == nil || described.GetRoute() != "" || described == c.GetUnidentified() {
		return ""
	}
	return "; most affected route: " + route.GetRoute()
}

// statement is the beginning of a reason, such as "GET /cart returned 404".
func statement(t *donav1.ComparedTraffic, s classify.Symptom) string {
	return cmp.Or(t.GetRoute(), "the service") + " " + classify.Predicate(s, find(t.GetCanary(), s).GetCode())
}

func duration(us uint64) time.Duration {
	return max(time.Duration(us)*time.Microsecond, time.Millisecond).Round(time.Millisecond)
}
