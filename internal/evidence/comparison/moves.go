package comparison

import (
	"math"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// If the variants reject each other's sessions, every visitor who changes variant is logged out.
// After a new draw that happens on stable too, so the variants look alike. But it is random
// whether a draw moves a visitor, so those who moved can be compared with those who stayed.

const (
	// maxAssignments limits the visitors that are followed. A larger service needs no new draws.
	maxAssignments = 128
	// moveMargin is the smallest increase in the rate of a symptom after a move that matters.
	moveMargin = 0.25
	// minMoved is how many moves with a symptom raise a concern.
	minMoved = 2
)

// sessionSymptoms are the responses to a visitor who is not logged in.
var sessionSymptoms = [...]classify.Symptom{classify.Denied, classify.Redirect}

// trackAssignment records a call if it is a visitor's first since a random assignment. A
// working redirect can still be the sign of a lost session.
func (r Recorder) trackAssignment(call Call) {
	if call.Vacated { // the page has moved for everybody
		call = call.asNormal()
	}
	visitor := call.Sample.GetVisitor()
	hasNewUnit := call.Sample.GetSource() != 0 // most such clients keep no cookies
	// An open page cannot move, so its requests would count only for the visitors who stay.
	cannotMove := call.Pinned || call.Sample.GetOpenPage()
	if visitor == 0 || hasNewUnit || cannotMove {
		return
	}
	if call.Symptom == classify.Redirect && !strings.HasPrefix(call.Route, "GET ") {
		return // the usual response to a form
	}
	i := slices.IndexFunc(r.Assignments, func(a *statev1.VisitorAssignment) bool { return a.Visitor == visitor })
	if i < 0 {
		if len(r.Assignments) >= maxAssignments {
			return
		}
		i = len(r.Assignments)
		r.Assignments = append(r.Assignments, &statev1.VisitorAssignment{Visitor: visitor, Client: call.Client})
	}
	last, chance := r.Assignments[i], call.Share
	switch {
	case call.Client == last.PreviousClient:
		return
	case call.Client != last.Client:
		last.PreviousClient, last.Client = last.Client, call.Client
	case call.Share <= last.BasisPoints:
		return
	case last.Canary:
		chance = FullShare // a larger share keeps the canary's visitors
	default:
		chance = FullShare * (call.Share - last.BasisPoints) / (FullShare - last.BasisPoints)
	}
	after := &r.AfterStable
	if last.Canary {
		after = &r.AfterCanary
	}
	last.BasisPoints, last.Canary = call.Share, call.Canary
	if chance == FullShare {
		return
	}
	if *after == nil {
		*after = newTraffic()
	}
	r.add(*after, 0, Call{Canary: call.Canary, Unidentified: true, Share: chance, Count: 1, Code: call.Code, Symptom: call.Symptom})
}

// lostSessions tests whether visitors get a symptom by changing variant. Only a symptom in both
// directions can be proven here, because the other tests see one that only the canary has.
func lostSessions(c *donav1.Comparison) (worst finding) {
	// In these periods, Canary is the visitors who moved and Stable those who stayed.
	forth, back := controlled(c.GetAfterStable()), controlled(c.GetAfterCanary())
	for i, p := range back {
		back[i] = &donav1.ComparedPeriod{Canary: p.GetStable(), Stable: p.GetCanary()}
	}
	both := slices.Concat(forth, back)
	for _, s := range sessionSymptoms {
		if classify.Covers(c.GetAccepted(), s.String()) || !worseAfterMove(forth, s) {
			continue
		}
		f := finding{kind: afterMoves, traffic: sumPeriods(both, s), symptom: s, evidence: requestEvidence(both, s) - math.Log(serviceEvidence)}
		f.canaryRate, f.stableRate = meanRates(both, s)
		affected := find(f.traffic.GetCanary(), s)
		affected.Code = find(c.GetAfterStable().GetCanary(), s).GetCode()
		mutual := worseAfterMove(back, s)
		switch {
		case affected.GetRequests() < minMoved, !matters(f.canaryRate, f.stableRate, moveMargin):
		case mutual && f.evidence >= 0 && affected.GetRequests() >= minAffectedRequests:
			f.concern = Proven
		case mutual && f.evidence >= math.Log(likelyFraction):
			f.concern = Likely
		case f.evidence >= math.Log(possibleFraction):
			f.concern = Possible
		}
		if f.concern > worst.concern {
			worst = f
		}
	}
	return worst
}

func worseAfterMove(periods []*donav1.ComparedPeriod, s classify.Symptom) bool {
	moved, stayed := rates(periods, s)
	return matters(moved, stayed, moveMargin)
}

// sumPeriods adds up the requests of several periods, and those with one symptom.
func sumPeriods(periods []*donav1.ComparedPeriod, s classify.Symptom) *donav1.ComparedTraffic {
	sum := newTraffic().Counts
	for _, canary := range []bool{false, true} {
		total := side(sum, canary)
		affected := findOrAdd(total, s)
		for _, p := range periods {
			total.Requests += side(p, canary).GetRequests()
			affected.Requests += find(side(p, canary), s).GetRequests()
		}
	}
	return sum
}
