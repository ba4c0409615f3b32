package comparison

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/classify"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A write cannot be copied, so the fallback gets a turn with all traffic until a visitor repeats it.
// A success there proves nothing yet, because an outage may just have ended. The variant therefore
// gets the traffic again, and has a fault if the route still fails on it.
const (
	// A turn outlasts the reports of the requests from before it.
	minTurn = 3 * time.Second
	maxTurn = time.Hour
	// After a route has failed on both variants, its next turn waits this long for each earlier one.
	sharedWait = 10 * time.Minute
	maxTurns   = 8 // of a route
	// unprovenTurns confirm a fault that the ledger alone does not prove.
	unprovenTurns = 3
)

func (b Bake) turnsOf(route string) *statev1.RouteTurns {
	hash := classify.RouteHash(route)
	for _, t := range b.Turns {
		if t.Route == hash {
			return t
		}
	}
	return nil
}

// runningTurn returns nil if the variant has the traffic.
func (b Bake) runningTurn() *statev1.RouteTurns {
	for _, t := range b.Turns {
		if t.StartedUnixMs != 0 {
			return t
		}
	}
	return nil
}

func (b Bake) addToTurns(call Call, now time.Time) {
	t := b.turnsOf(call.Route)
	symptom, page, _ := strings.Cut(t.GetDifference(), ":")
	if t == nil || !namesPage(page, call.Route, call.Sample.GetQuery()) {
		return
	}
	failsAlike := call.Symptom.String() == symptom && call.Code != "429"
	switch {
	case call.Canary && call.Served():
		t.Worked = 0
	case call.Canary:
		afterTurn := t.StartedUnixMs == 0 && now.Add(-call.Latency).UnixMilli() >= t.CountsFromUnixMs
		if failsAlike && afterTurn && !b.mayBeBlocked(call) {
			t.FailedAgain = true
		}
	case call.Served():
		// Another user's success says nothing about a deleted record or an expired session.
		sameCase := symptom == classify.Failure.String() || b.hasFailedFor(call)
		if sameCase && t.StartedUnixMs != 0 && !t.Responded {
			t.Worked++
			t.Responded = true
		}
	case t.DeadLink && now.UnixMilli()-t.StartedUnixMs < minTurn.Milliseconds(): // its page may be from the variant
	case failsAlike, call.leadsOn():
		b.noteShared(t, now)
	}
}

// hasFailedFor reports whether a call's route has failed for its client on the variant, or for more
// clients than the ledger keeps.
func (b Bake) hasFailedFor(call Call) bool {
	route := classify.Hash(call.Route)
	isCaller := func(c *statev1.SuspectRoute_Client) bool { return c.Hash == call.person() }
	return slices.ContainsFunc(b.Comparison.Ledger.GetSuspects(), func(s *statev1.SuspectRoute) bool {
		return s.Route == route && (len(s.Clients) == maxSuspectClients || slices.ContainsFunc(s.Clients, isCaller))
	})
}

// mayBeBlocked reports whether a route denies only one client, which keeps no cookies. The variant
// may do that on purpose, as to a spammer.
func (b Bake) mayBeBlocked(call Call) bool {
	if call.Code != "403" || call.Sample.GetSource() == 0 {
		return false
	}
	route := classify.Hash(call.Route)
	return !slices.ContainsFunc(b.Comparison.Ledger.GetSuspects(), func(s *statev1.SuspectRoute) bool { return s.Route == route && len(s.Clients) > 1 })
}

// noteShared discards the evidence against a route that the fallback does not serve either.
func (b Bake) noteShared(t *statev1.RouteTurns, now time.Time) {
	t.Shared, t.Responded, t.FailedAgain = true, true, false
	t.Worked = 0
	t.CountsFromUnixMs = now.Add(time.Duration(t.Count) * sharedWait).UnixMilli()
	if l := b.Comparison.Ledger; l != nil {
		l.Suspects = slices.DeleteFunc(l.Suspects, func(s *statev1.SuspectRoute) bool { return s.Route == t.Route })
	}
}

// turnsConfirm requires more turns if a user's mistake or an unreliable dependency could explain them.
func (b Bake) turnsConfirm(f finding) bool {
	t, required := b.turnsOf(f.failed.GetRoute()), uint32(1)
	if mayBeUserError(f) {
		required++
	}
	if f.concern != Proven { // as for a site's only user
		required = unprovenTurns
	}
	if t.GetShared() {
		required += 2
	}
	return turnsTested(t, f) && t.FailedAgain && t.Worked >= required
}

// turnsTested reports whether a route's latest turn was for exactly this finding. The route may have had
// its private name at that time.
func turnsTested(t *statev1.RouteTurns, f finding) bool {
	symptom, page, _ := strings.Cut(t.GetDifference(), ":")
	_, testedQuery := classify.SplitPage(page)
	_, query := classify.SplitPage(f.failed.GetRoute())
	return symptom == f.symptom.String() && testedQuery == query
}

// callsForTurn includes writes for which the ledger cannot rule out the clients, because a turn can.
func callsForTurn(f finding) bool {
	own := ownFailures(f.failed)
	switch {
	case f.concern >= Likely:
		return true
	case !isWrite(classify.Method(f.failed.GetRoute())):
		return false
	case !mayBeUserError(f):
		return own >= doubtFailures
	}
	unusual := f.failed.GetCode() == "400" || !mayBeMistakes(f.failed)
	return f.concern != NoConcern && own >= provingFailures && unusual
}

// mayBeUserError reports whether a healthy version gives the same response to an invalid request.
func mayBeUserError(f finding) bool {
	return f.kind == deadLink || f.symptom != classify.Failure && !isLostRoute(f.failed)
}

// StartTurn returns the fault for which the fallback must get the traffic now, if any.
func (b Bake) StartTurn(now time.Time) Fault {
	for _, f := range b.suspects() {
		t := b.turnsOf(f.failed.GetRoute())
		switch {
		case !callsForTurn(f):
			continue
		case t == nil && len(b.Turns) < maxSuspects:
			t = &statev1.RouteTurns{Route: classify.RouteHash(f.failed.GetRoute())}
			b.Turns = append(b.Turns, t)
		case t == nil, t.Count >= maxTurns:
			continue
		case !t.FailedAgain && !isOtherFault(f, t):
			continue
		}
		fault := b.faultOf(f)
		if !turnsTested(t, f) {
			t.Worked = 0
		}
		t.Count++
		t.Difference, t.StartedUnixMs = fault.Difference, now.UnixMilli()
		t.Responded, t.FailedAgain = false, false
		t.DeadLink = f.kind == deadLink
		t.OtherRequests = 0
		return fault
	}
	return Fault{}
}

// isOtherFault reports whether a route has failed since its latest turn, in a way that this did not test.
func isOtherFault(f finding, t *statev1.RouteTurns) bool {
	tested := classify.Covers([]string{t.Difference}, difference(f.symptom, f.failed.GetRoute()))
	return !tested && f.failed.GetLastUnixMs() > t.CountsFromUnixMs
}

// TurnResult explains why the running turn is over. It is empty while the turn must continue.
func (b Bake) TurnResult(now time.Time) string {
	t, fallback := b.runningTurn(), b.Settings.GetFallback()
	if t == nil {
		return "the evidence was lost"
	}
	_, page, _ := strings.Cut(t.Difference, ":")
	suspected := slices.ContainsFunc(b.suspects(), func(f finding) bool { return classify.RouteHash(f.failed.GetRoute()) == t.Route })
	switch elapsed := now.Sub(time.UnixMilli(t.StartedUnixMs)).Abs(); {
	case elapsed < minTurn:
	case t.Responded && t.Worked > 0:
		return fmt.Sprintf("%s did not fail on %s; checking whether it still fails on %s", page, fallback, b.Settings.GetVariant())
	case t.Responded:
		return fmt.Sprintf("%s is no better on %s", page, fallback)
	case !suspected:
		return page + " has worked, or its difference was accepted"
	case elapsed > maxTurn:
		return fmt.Sprintf("no visitor has used %s on %s", page, fallback)
	}
	return ""
}

// EndTurn records that the variant has the traffic again.
func (b Bake) EndTurn(now time.Time) {
	if t := b.runningTurn(); t != nil {
		t.StartedUnixMs = 0
		t.CountsFromUnixMs = max(t.CountsFromUnixMs, now.UnixMilli())
	}
}
