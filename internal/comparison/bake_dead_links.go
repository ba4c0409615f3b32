package comparison

import (
	"fmt"

	"github.com/dodona-project/dodona/internal/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A variant's pages may link to a route that no variant has. Many users then get 404 from it, and a
// turn shows whether they stop requesting it once their pages come from the fallback.
const (
	// minDeadShare is the route's share of the variant's requests, above the usual share of 404s.
	minDeadShare = 0.15
	// quietRequests without the route end a turn. At that share, about four would be for it.
	quietRequests = 25
)

// deadLinks returns such routes. They are faults only if turns confirm them.
func (b Bake) deadLinks() (all []finding) {
	r := b.recorder()
	l := ledger{r.Ledger}
	for _, s := range l.GetSuspects() {
		share := float64(s.Counts.GetFailures()) / float64(max(1, r.All.Counts.Canary.GetRequests()))
		common := s.Counts.GetFailures() >= 2*provingFailures && len(s.Clients) >= minAffected && share >= b.UsualNotFound+minDeadShare
		if !common || s.Counts.Symptom != classify.NotFound.String() || l.hasWorked(s) {
			continue
		}
		route := l.summarize(s)
		route.Route = classify.Page(r.nameOf(s), s.Query)
		excused := b.turnsOf(route.Route).GetShared() || classify.Covers(r.Accepted, difference(classify.NotFound, route.Route))
		if !excused {
			all = append(all, finding{kind: deadLink, failed: route, concern: Proven, symptom: classify.NotFound})
		}
	}
	return all
}

func (b Bake) describeDeadLink(f *donav1.FailedRoute) string {
	return fmt.Sprintf("%s returned %s to %d requests, which visitors send only while %s serves%s",
		f.Route, f.Code, f.Failures, b.Settings.GetVariant(), explainHash(f.Route, f.LastUnixMs))
}

// countOtherRequest adds a user's request to the running turn, if that tests a dead link.
func (b Bake) countOtherRequest(call Call) {
	t := b.runningTurn()
	toFallback := !call.Canary && !call.Sample.GetAnonymousRead()
	if !toFallback || !t.GetDeadLink() || t.Responded {
		return
	}
	t.OtherRequests++
	if t.OtherRequests >= quietRequests {
		t.Worked++
		t.Responded = true
	}
}
