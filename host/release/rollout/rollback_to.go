package rollout

import (
	"cmp"

	"github.com/dodona-project/dodona/host/release/variants"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// rollBackTo returns the traffic to an earlier variant. If the latest rollout did not replace
// that variant, it records a rollout that did and rolls that back, so that deferral,
// verification and quarantine apply as to any rollback.
func (c *Controller) rollBackTo(tx store.Tx, actor string, req *donav1.ControlRolloutRequest) (*statev1.Rollout, Event, error) {
	service, to := req.GetService(), req.GetVariant()
	reason := cmp.Or(req.GetReason(), "rolled back to "+to+" by an operator")
	plan, err := c.variants.PlanReturn(tx, service, to)
	if err == nil && plan.Lift {
		err = c.variants.UndoRollback(tx, actor, service, "of an operator's command", reason)
	}
	switch {
	case err != nil, plan.Done: // so that the command can be repeated
		return nil, None, err
	case plan.UndoLatest:
		return c.operate(tx, actor, service, RollBack, reason)
	case plan.Supersede:
		if _, _, err := c.operate(tx, actor, service, Supersede, reason); err != nil {
			return nil, None, err
		}
	}
	s, err := c.asPromoted(tx, actor, service, to, plan)
	if err != nil {
		return nil, None, err
	}
	s.evidence.Op, s.evidence.OpReason = RollBack, reason
	d := Step(s.state, s.evidence, s.now)
	after, err := c.commit(tx, service, s, d, actor)
	return after, d.Event, err
}

// asPromoted records a rollout from an earlier variant to the one that serves, and returns it as if
// it had been promoted.
func (c *Controller) asPromoted(tx store.Tx, actor, service, earlier string, plan variants.Return) (*scene, error) {
	p := &Prepared{c: c, id: NewID("r", c.o.WallClock()), req: &donav1.StartRolloutRequest{
		Service: service, CanaryVariant: plan.From, StableVariant: earlier, Steps: []uint32{100}, StepSeconds: limits.MinStepSeconds,
		MinCapacityPercent: plan.MinCapacityPercent,
	}}
	if _, err := p.begin(tx, actor, nil); err != nil {
		return nil, err
	}
	s, err := c.scene(tx, service)
	if err != nil {
		return nil, err
	}
	s.state.Phase = Promoted
	s.record.CancelledVariant = plan.Cancelled
	return s, nil
}

// rollBack undoes the latest rollout. If a bake has kept an earlier variant in place of the replaced
// one, the traffic returns to that.
func (c *Controller) rollBack(tx store.Tx, actor string, req *donav1.ControlRolloutRequest) (*statev1.Rollout, Event, error) {
	fallback, err := c.variants.FallbackForRollback(tx, req.GetService())
	switch {
	case err != nil:
		return nil, None, err
	case fallback == "":
		return c.operate(tx, actor, req.GetService(), RollBack, req.GetReason())
	}
	return c.rollBackTo(tx, actor, &donav1.ControlRolloutRequest{Service: req.GetService(), Variant: fallback, Reason: req.GetReason()})
}
