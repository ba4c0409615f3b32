package rollout

import (
	"strconv"
	"time"

	"github.com/dodona-project/dodona/internal/comparison"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A few sticky clients cannot show whether a fault belongs to the canary or to themselves, and
// all of them may land on one variant. Drawing new cohorts gives independent evidence: the
// canary's fault stays with the canary, and a client's fault follows the client. That moves
// users between versions, so it happens only if the rollout cannot be decided otherwise.
const (
	redrawn Event = "redraw"

	// Each draw lasts for at least drawTime and drawRequests.
	drawTime     = 10 * time.Second
	drawRequests = 10
	// A rollout has at most maxDraws. The weakest concern causes none after maxDoubtDraws.
	maxDraws      = 40
	maxDoubtDraws = 8
	// From manyClients on, waiting is enough.
	manyClients = 1000
)

// cohortKey identifies the current draw.
func (s State) cohortKey() string {
	if n := s.draw.GetNumber(); n > 0 {
		return s.ID + "-" + strconv.Itoa(int(n))
	}
	return s.ID
}

// redraw draws new cohorts if the current ones add no evidence that the rollout waits for.
func (d *Decision) redraw(e Evidence, now time.Time) {
	n := &d.Next
	a, last := n.assessment(e), n.draw
	if a.Requests < last.GetRequests() { // the comparison started again
		last = &statev1.CohortDraw{Number: last.GetNumber()}
	}
	requests := a.Requests - last.GetRequests()
	if !a.Sticky || requests < drawRequests || now.Sub(fromMS(last.GetCheckedMs())).Abs() < drawTime {
		return
	}
	lacking := n.requestsLacking(a, e)
	compared := n.Plan.Gate.needed() - lacking
	n.draw = &statev1.CohortDraw{Number: last.GetNumber(), CheckedMs: toMS(now), Requests: a.Requests, Clients: a.Clients, Compared: compared}
	if n.starvesStable() || e.fleet.stableDown || e.Endpoints == 0 || e.Traffic.sharedOutage() || last.GetNumber() >= maxDraws {
		return
	}
	gate := d.Checks[n.Plan.compareGate()]
	waits := gate.Verdict == Missing && n.gathersEvidence() && n.timeLeft() == 0
	sameClients := a.Clients < manyClients && 4*a.Clients < 4*last.GetClients()+requests
	var reason string
	switch {
	case a.Concern == comparison.Widespread && (waits || sameClients),
		a.Recurring && waits && sameClients && (a.Concern == comparison.Likely || last.GetNumber() < maxDoubtDraws):
		reason = gate.Detail
	case waits && lacking > 0 && compared == last.GetCompared() && last.GetCheckedMs() >= toMS(n.StepStarted):
		reason = "all active clients were on the same variant"
	default:
		return
	}
	n.draw.Number++
	d.move(redrawn, n.Phase, "evidence", "drew new cohorts: "+reason)
}
