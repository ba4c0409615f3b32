package rollout

import (
	"cmp"

	"github.com/dodona-project/dodona/host/limits"
	"github.com/dodona-project/dodona/host/store"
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
	p := &Prepared{c: c, id: NewID("r", c.o.WallClock()), req: &donav1.StartRolloutRequest{
		Service: service, CanaryVariant: plan.From, StableVariant: to, Steps: []uint32{100}, StepSeconds: limits.MinStepSeconds,
		MinCapacityPercent: plan.MinCapacityPercent,
	}}
	if _, err := p.begin(tx, actor, nil); err != nil {
		return nil, None, err
	}
	s, err := c.scene(tx, service)
	if err != nil {
		return nil, None, err
	}
	s.state.Phase, s.evidence.Op, s.evidence.OpReason = Promoted, RollBack, reason
	d := Step(s.state, s.evidence, s.now)
	after, err := c.commit(tx, service, s, d, actor)
	return after, d.Event, err
}
