package rollout

import (
	"context"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/replication"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Control does what an operator asks of a service's rollout, in one durable
// transaction with its audit entry, and returns the status right after it.
//
// Refusals: Invalid; NotFound when the service or its rollout does not exist;
// Precondition when the state does not allow the verb: the table in
// docs/reference/api-control-plane.md. LIFT_QUARANTINE needs no rollout.
func (c *Controller) Control(ctx context.Context, actor string, req *donav1.ControlRolloutRequest) (*donav1.RolloutStatus, error) {
	if err := CheckControl(req); err != nil {
		return nil, err
	}
	switch req.GetAction() {
	case donav1.ControlRolloutRequest_ACTION_PAUSE, donav1.ControlRolloutRequest_ACTION_ABORT, donav1.ControlRolloutRequest_ACTION_ROLLBACK,
		donav1.ControlRolloutRequest_ACTION_ROLLBACK_TO:
		ctx = replication.Urgent(ctx)
	}
	service := req.GetService()
	var status *donav1.RolloutStatus
	var event Event
	var after *statev1.Rollout
	err := c.o.Store.Update(ctx, store.Hard, func(tx store.Tx) (err error) {
		after, event, err = c.control(tx, actor, req)
		if err != nil {
			return err
		}
		status, err = c.Status(tx, service)
		return err
	})
	if err != nil {
		return nil, err
	}
	c.took(service, event, after)
	c.again()
	if status == nil { // a quarantine without a rollout
		status = &donav1.RolloutStatus{Service: service, Cause: donav1.RolloutStatus_CAUSE_OTHER}
	}
	return status, nil
}

// control is Control inside tx. The record is nil unless the request acts on a rollout.
func (c *Controller) control(tx store.Tx, actor string, req *donav1.ControlRolloutRequest) (*statev1.Rollout, Event, error) {
	service := req.GetService()
	if err := c.mustExist(tx, service); err != nil {
		return nil, None, err
	}
	if err := mustBeNewest(tx, service, req.GetRolloutId()); err != nil {
		return nil, None, err
	}
	switch op, isOp := opOf(req.GetAction()); {
	case isOp && op == RollBack:
		return c.rollBack(tx, actor, req)
	case isOp:
		return c.carryOut(tx, actor, service, command{op, req.GetReason(), req.GetWithdrawal()})
	case req.GetAction() == donav1.ControlRolloutRequest_ACTION_ROLLBACK_TO:
		return c.rollBackTo(tx, actor, req)
	case req.GetAction() == donav1.ControlRolloutRequest_ACTION_ACCEPT_DIFFERENCE:
		return nil, None, c.acceptIfEffective(tx, actor, req)
	}
	return nil, None, c.allowAgain(tx, actor, service, req.GetVariant(), liftReason(req.GetReason()))
}

// allowAgain lets a variant that was rolled back or aborted be released again.
func (c *Controller) allowAgain(tx store.Tx, actor, service, variant, reason string) error {
	aborted, err := c.variants.RetiredByAbort(tx, service, variant)
	switch {
	case err != nil:
	case aborted:
		err = c.auditLift(tx, actor, service, variant, reason)
	default:
		err = c.lift(tx, actor, service, variant, reason)
	}
	if err != nil {
		return err
	}
	return c.variants.RetryAfterLift(tx, service, variant)
}

// AbortIn aborts a service's rollout inside tx, which must be durable. Call committed
// after tx commits.
func (c *Controller) AbortIn(tx store.Tx, actor, service, reason string) (committed func(), err error) {
	after, event, err := c.operate(tx, actor, service, Abort, reason)
	return func() {
		c.took(service, event, after)
		c.again()
	}, err
}

func (c *Controller) operate(tx store.Tx, actor, service string, op Op, reason string) (*statev1.Rollout, Event, error) {
	return c.carryOut(tx, actor, service, command{op: op, reason: reason})
}

// A command is what an operator requests.
type command struct {
	op         Op
	reason     string
	withdrawal bool
}

func (c *Controller) carryOut(tx store.Tx, actor, service string, cmd command) (*statev1.Rollout, Event, error) {
	op := cmd.op
	s, err := c.scene(tx, service)
	if err != nil {
		return nil, None, err
	}
	if s == nil {
		return nil, None, refusal.New(refusal.NotFound, "service %s has no rollout", service)
	}
	if err := (Recovery{c}).checkContinues(tx, service, s.state, op); err != nil {
		return nil, None, err
	}
	s.evidence.Op, s.evidence.OpReason, s.evidence.withdrawal = op, cmd.reason, cmd.withdrawal
	d := Step(s.state, s.evidence, s.now)
	if d.Refused != "" {
		if op == RollBack && s.state.Phase == RolledBack {
			d.Refused += "; to return to an earlier variant, run dona rollout rollback " + service + " --to VARIANT"
		}
		return nil, None, &refusal.Error{Kind: refusal.Precondition, Field: "action", Text: "is " + op.String() + ": " + d.Refused}
	}
	if !s.state.Phase.Live() {
		if err := c.canUndo(tx, service, s); err != nil {
			return nil, None, err
		}
	}
	after, err := c.commit(tx, service, s, d, actor)
	return after, d.Event, err
}

func (c *Controller) mustExist(tx store.ReadTx, service string) error {
	exists, err := c.o.Service.Exists(tx, service)
	if err == nil && !exists {
		return refusal.New(refusal.NotFound, "service %s not found", service)
	}
	return err
}

// mustBeNewest keeps a request that was meant for one release from acting on the next. id may be empty.
func mustBeNewest(tx store.ReadTx, service, id string) error {
	if id == "" {
		return nil
	}
	var r statev1.Rollout
	if err := records.LoadOptional(tx, records.Key(service), &r); err != nil || r.Id == id {
		return err
	}
	return precondition("rollout_id", "is %s, which is no longer the newest rollout of service %s: read its status again", limits.Quote(id), service)
}

// canUndo rejects the rollback of a finished rollout if it would take traffic
// from a variant that the rollout does not know, or leave nothing to serve.
func (c *Controller) canUndo(tx store.ReadTx, service string, s *scene) error {
	p := s.state.Plan
	if s.state.Phase == Aborted && s.evidence.fleet.StableDown && s.evidence.canaryServes() {
		return precondition("action", "is ROLLBACK: stable variant %s has no eligible endpoint", p.Stable)
	}
	w, _, err := c.o.Service.Weights(tx, service)
	for _, v := range w.GetWeights() {
		if v.GetWeight()+v.GetBasisPoints() > 0 && v.GetVariant() != p.Canary && v.GetVariant() != p.Stable {
			return precondition("action", "is ROLLBACK: traffic has moved to %s since rollout %s; set the weights directly instead", v.GetVariant(), s.state.ID)
		}
	}
	return err
}

func liftReason(reason string) string {
	if reason == "" {
		return "lifted by an operator"
	}
	return reason
}
