package rollout

import (
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/internal/text"
	"github.com/dodona-project/dodona/host/release/records"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// gated reports whether the canary must not receive any request, not even by failover,
// because a check has to pass first, or its step at 0% has to be approved.
func (s State) gated() bool {
	awaitsApproval := s.Step == 0 && s.Phase.Live() && records.ApprovesBeforeTraffic(s.Plan.spec)
	return awaitsApproval || s.awaitsChecks()
}

func (s State) awaitsChecks() bool {
	return len(s.stepsStarted) == 0 && !s.Unverified && slices.ContainsFunc(s.Plan.Queries, Query.gatesTraffic)
}

// prepare is a tick before the first step. It rolls back a canary that crashes or fails a
// check, and begins the step once the canary has the capacity and has passed.
func (d *Decision) prepare(e Evidence, served time.Duration, now time.Time) {
	n := &d.Next
	n.crashes, n.readyForTests = e.fleet.Crashes, false
	// A canary that has not crashed may just not have been deployed yet.
	n.countGone(n.crashes == 0 || e.Endpoints+e.fleet.Starting > 0, served, now)
	switch {
	case d.breached(e, now), n.Phase == Paused:
	case e.Endpoints == 0:
		d.stall(e, served, n.waitingFor(d.Checks, e))
	case d.awaitsBoundaries(e, served):
	case d.awaitCapacity(e, served):
		n.readyForTests = true
		if blockers := n.blockers(d.Checks, e); len(blockers) == 0 {
			d.begin(0, now, "endpoint", "the canary has an eligible endpoint")
		} else if len(withoutRunning(blockers)) > 0 {
			d.stall(e, served, n.waitingFor(d.Checks, e))
		}
	}
}

// blockers lists what keeps a canary with an eligible endpoint from its first step.
// queries are the checks of the plan's queries.
func (s State) blockers(queries []Check, e Evidence) (blockers []Check) {
	if e.fleet.CanaryExcluded != "" {
		return []Check{endpointCheck(e.fleet.CanaryExcluded)}
	}
	if c, waits := s.boundaryCheck(e); waits {
		return []Check{c}
	}
	if c, short := s.capacityCheck(e); short && c.Verdict != Pass {
		return []Check{c}
	}
	for i, c := range queries {
		if s.Plan.Queries[i].gatesTraffic() && c.Verdict != Pass {
			blockers = append(blockers, c)
		}
	}
	return blockers
}

// waitingFor explains why the first step has not begun.
func (s State) waitingFor(queries []Check, e Evidence) string {
	switch blockers := s.blockers(queries, e); {
	case e.Endpoints > 0 && len(blockers) > 0:
		return "waiting for " + text.Clip(listMissing(blockers), maxReason) + e.fleet.CrashNote()
	case e.Endpoints > 0 && s.awaitsChecks(): // the checks have passed since the last tick
		return "the first step is about to begin"
	}
	return s.Reason + e.fleet.StartupNote() + e.fleet.CrashNote()
}

// awaitsHealth reports whether the rollout lacks endpoints, and one has not passed its health check yet.
func (s State) awaitsHealth(e Evidence) bool {
	_, short := s.capacityCheck(e)
	_, incomplete := s.boundaryCheck(e)
	lacksEndpoints := e.Endpoints == 0 || short || incomplete
	return lacksEndpoints && e.fleet.Starting > 0
}

// waitingCause has the facts of waitingFor.
func (s State) waitingCause(queries []Check, e Evidence) transitionCause {
	switch aboutToBegin := e.Endpoints > 0 && s.awaitsChecks() && len(s.blockers(queries, e)) == 0; {
	case aboutToBegin:
		return transitionCause{}
	case e.fleet.LastCrash != "":
		return transitionCause{kind: donav1.RolloutStatus_CAUSE_CRASHED_AT_STARTUP}
	case s.awaitsHealth(e):
		return transitionCause{kind: donav1.RolloutStatus_CAUSE_STARTING}
	}
	return s.cause
}
