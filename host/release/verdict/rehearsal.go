package verdict

import "time"

// idleWait is how long after its first step a rollout waits for a first request, if it has passed
// a rehearsal.
const idleWait = 2 * time.Minute

// Rehearsal is the result of a rehearsal that passed, and is otherwise zero.
type Rehearsal struct {
	Pages  int // that work on both variants; 0 = nothing could be compared
	Detail string
}

// rehearsalSuffices reports whether the evidence step has waited long enough for requests, so that
// the rehearsal takes the place of the minimum. It does not if the few that arrived failed.
func (in *Input) rehearsalSuffices() bool {
	a := in.Comparison
	if in.Rehearsal.Pages == 0 || a.MostlyFailed || !in.gathersEvidence() {
		return false
	}
	// The comparison alone would not do, because it starts again when a difference is accepted.
	requests := a.Requests + in.Counts.Total + in.Traffic.Step.Stable.GetRequests() + in.Traffic.EarlierStable.GetRequests()
	idle := requests == 0 && in.LastTick.Sub(in.FirstStepStarted) >= idleWait
	limit := in.Plan.evidenceWait()
	if in.canaryUntried() {
		limit *= concernFactor
	}
	return idle || in.Dwell >= limit || in.leavesEvidenceToBake()
}

// canaryUntried reports whether a rehearsed canary may be promoted without a single request,
// although stable has visitors.
func (in *Input) canaryUntried() bool {
	noRequests := in.Counts.Total == 0 && in.Comparison.Compared == 0
	hasVisitors := in.Traffic.Step.Stable.GetRequests() >= untriedRequests
	return in.Rehearsal.Pages > 0 && noRequests && hasVisitors
}
