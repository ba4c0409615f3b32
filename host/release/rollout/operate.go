package rollout

import (
	"fmt"
	"time"

	"github.com/dodona-project/dodona/internal/spec/limits"
)

// operate does what an operator asks, or says why not.
func (d *Decision) operate(s State, e Evidence, now time.Time) {
	n := &d.Next
	words := func(otherwise string) string {
		if e.OpReason != "" {
			return e.OpReason
		}
		return otherwise
	}
	if s.deferred != 0 && e.Op != Abort && e.Op != RollBack && e.Op != Supersede {
		d.Refused = s.alarm().GetText()
		return
	}
	switch e.Op {
	case Pause:
		if s.Phase == Paused {
			d.Refused = "the rollout is already PAUSED"
			return
		}
		n.PausedFrom = s.Phase
		d.move(WasPaused, Paused, "operator", words("paused by an operator"))
		n.LastTick = now
	case Resume, Approve:
		if s.awaitingApproval {
			n.approved, n.LastTick = true, now
			d.move(Resumed, Progressing, "operator", words("approved by an operator"))
			break
		}
		if e.Op == Approve {
			d.Refused = fmt.Sprintf("no step is awaiting approval: the rollout is %s", s.Phase)
			return
		}
		if s.Phase != Paused {
			d.Refused = fmt.Sprintf("the rollout is %s, not PAUSED", s.Phase)
			return
		}
		d.move(Resumed, s.PausedFrom, "operator", words("resumed by an operator"))
		n.LastTick = now
	case PromoteStep, PromoteAll:
		d.promote(s, e, now, words("promoted by an operator"))
	case Abort:
		cause := byOperator
		if e.withdrawal {
			cause = byWithdrawal
		}
		d.withdraw(Aborted, e, cause, "operator", words("aborted by an operator"))
		return
	case RollBack:
		d.withdraw(RolledBack, e, byOperator, "operator", words("rolled back by an operator"))
	case Supersede:
		d.move(Replaced, Superseded, "operator", words("superseded by another rollout"))
	default:
		d.Refused = fmt.Sprintf("%s is not a rollout action", e.Op)
	}
	if d.Event != None {
		n.cause = byOperator
	}
}

func (d *Decision) promote(s State, e Evidence, now time.Time, reason string) {
	held := s.Phase == Pending && e.Endpoints > 0 && len(s.blockers(d.Checks, e)) > 0
	if e.Op == PromoteStep && !s.inStep() && !held {
		d.Refused = "no step has started: the rollout is waiting for an endpoint of " + limits.Quote(s.Plan.Canary)
		if s.Phase == Paused {
			d.Refused = "no step has started: RESUME first"
		}
		return
	}
	if i := firstBreach(d.Checks); i >= 0 {
		d.Refused = fmt.Sprintf("a check is in BREACH: %s: %s", limits.Quote(d.Checks[i].Name), d.Checks[i].Detail)
		return
	}
	if e.Endpoints == 0 {
		d.Refused = fmt.Sprintf("the canary %s has no eligible endpoint", limits.Quote(s.Plan.Canary))
		return
	}
	if e.fleet.CanaryExcluded != "" {
		d.Refused = e.fleet.CanaryExcluded
		return
	}
	takesAll := e.Op == PromoteAll || s.nextTakesAll()
	if takesAll && len(e.fleet.WithoutCanary) > 0 {
		d.Refused = s.describeLacking(e) + ": start it there first"
		return
	}
	if takesAll && len(e.fleet.WithoutMTLS) > 0 {
		d.Refused = s.mtlsCheck(e).Detail
		return
	}
	d.Missing = missing(d.Checks, e)
	d.Verified = s.inStep() && s.timeLeft() == 0 && s.measuredToEnd(e.Results) && len(d.Missing) == 0
	switch {
	case e.Op == PromoteStep && held:
		d.begin(0, now, "operator", reason)
	case e.Op == PromoteAll || s.last():
		d.Verified = d.Verified && s.last()
		d.Next.Unverified = !d.Verified
		d.move(Promote, Promoted, "operator", reason)
	case s.Phase == Paused && !s.awaitingApproval:
		d.Event, d.Cause, d.Next.Reason = Stepped, "operator", reason
		d.Next.PausedFrom = Progressing
		d.newStep(s.Step+1, now)
	default:
		d.begin(s.Step+1, now, "operator", reason)
	}
}
