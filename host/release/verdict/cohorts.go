package verdict

import (
	"time"

	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A few sticky clients cannot show whether a fault belongs to the canary or to themselves, and
// all of them may land on one variant. Drawing new cohorts gives independent evidence: the
// canary's fault stays with the canary, and a client's fault follows the client. That moves
// users between versions, so it happens only if the rollout cannot be decided otherwise.
const (
	// Each draw lasts for at least drawTime and drawRequests.
	drawTime     = 10 * time.Second
	drawRequests = 10
	// After a rehearsal, the wait for evidence is limited. So fewer requests must show that none of
	// the visitors is on the canary.
	untriedRequests = 3
	// A rollout has at most maxDraws. The weakest concern causes none after maxDoubtDraws.
	maxDraws      = 40
	maxDoubtDraws = 8
	// From manyClients on, waiting is enough.
	manyClients = 1000
)

// NextDraw returns the state of the cohorts after a tick with these checks. The reason is empty
// unless it drew new ones, because the current ones add no evidence that the rollout waits for.
func (in *Input) NextDraw(checks []Check) (next *statev1.CohortDraw, reason string) {
	a, last := in.Comparison, in.Draw
	if a.Requests < last.GetRequests() { // the comparison started again
		last = &statev1.CohortDraw{Number: last.GetNumber()}
	}
	requests := a.Requests - last.GetRequests()
	if !in.Plan.comparisonDecides() {
		return in.Draw, ""
	}
	untried := in.canaryUntried() && requests >= untriedRequests
	enough := requests >= drawRequests || untried
	if !a.Sticky || !enough || in.Now.Sub(units.FromMS(last.GetCheckedMs())).Abs() < drawTime {
		return in.Draw, ""
	}
	lacking := in.requestsLacking()
	next = &statev1.CohortDraw{
		Number: last.GetNumber(), CheckedMs: units.ToMS(in.Now),
		Requests: a.Requests, Clients: a.Clients, Compared: in.Plan.Limit.minimum() - lacking,
	}
	bothServe := !in.starvesStable() && !in.Fleet.StableDown && in.Fleet.CanaryEndpoints > 0
	// Only a request to the canary shows whether it shares stable's outage, or is the fix.
	untriedFix := in.Traffic.sharedOutage() && len(in.Traffic.CanaryRecent) == 0 && in.Share > 0
	holds := in.Pause.GetActive() || !untriedFix && in.hasSharedFault()
	holds = holds || in.awaitsTest()
	if !bothServe || holds || last.GetNumber() >= maxDraws {
		return next, ""
	}
	gate := checks[in.Plan.ComparisonQuery()]
	waits := gate.Verdict == Missing && in.gathersEvidence() && in.TimeLeft == 0
	sameClients := a.Clients < manyClients && 4*a.Clients < 4*last.GetClients()+requests
	inDoubt := a.Recurring && (a.Concern == comparison.Likely || last.GetNumber() < maxDoubtDraws)
	testWithheld := in.ControlSplit && a.Corroborated
	unsettled := inDoubt || a.Untestable || testWithheld
	// Tests and copies come first, because they move only the clients that fail.
	stillHeld := in.keepsFailingUsers() && in.Now.Sub(in.StepStarted) >= in.Plan.evidenceWait()
	unsettled = unsettled || stillHeld
	noProgress := lacking > 0 && next.Compared == last.GetCompared() && last.GetCheckedMs() >= units.ToMS(in.StepStarted)
	oneSided := (noProgress || untried) && waits
	switch {
	case a.Concern == comparison.Widespread && (waits || sameClients):
		reason = gate.Detail
	case unsettled && waits && sameClients, in.failsUntriedClient():
		reason = gate.Detail
	case oneSided, untriedFix && sameClients:
		reason = "all active clients were on the same variant"
	default:
		return next, ""
	}
	next.Number++
	return next, "drew new cohorts: " + reason
}
