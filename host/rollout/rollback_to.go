package rollout

import (
	"cmp"
	"slices"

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
	l, err := c.loadLineup(tx, service)
	if err != nil {
		return nil, None, err
	}
	spec := l.rollout.GetSpec()
	switch {
	case l.quarantined(to) != nil:
		return nil, None, precondition("variant", "is %s, which was rolled back and is quarantined: lift the quarantine first (dona rollout lift)", limits.Quote(to))
	case !l.rollingOut() && slices.Equal(l.serving, []string{to}):
		return nil, None, nil // so that the command can be repeated
	case spec.GetStableVariant() == to && (l.rollingOut() || l.promotionStands()):
		return c.operate(tx, actor, service, RollBack, reason)
	}
	from, err := l.rollbackSource(to)
	if err == nil && c.o.CheckIdle != nil {
		err = c.o.CheckIdle(tx, service)
	}
	if err == nil && l.rollingOut() {
		_, _, err = c.operate(tx, actor, service, Supersede, reason)
	}
	if err != nil {
		return nil, None, err
	}
	p := &Prepared{c: c, id: NewID("r", c.o.WallClock()), req: &donav1.StartRolloutRequest{
		Service: service, CanaryVariant: from, StableVariant: to, Steps: []uint32{100}, StepSeconds: limits.MinStepSeconds,
	}}
	if l.template != nil {
		p.req.MinCapacityPercent = l.template.MinCapacityPercent
	}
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

// promotionStands reports whether the weights are those of the latest rollout's promotion.
func (l *lineup) promotionStands() bool {
	return phaseOf(l.rollout.GetState()) == Promoted && l.weights.GetRolloutId() == l.rollout.GetId()
}

// rollbackSource returns the variant that a rollback to an earlier one takes the traffic from.
func (l *lineup) rollbackSource(to string) (string, error) {
	v, spec := l.record(to), l.rollout.GetSpec()
	switch {
	case v.GetOutcome() != promoted && v.GetStage() != retiring && v.GetStage() != retired:
		return "", precondition("variant", "is %s, which is not a standby or retired variant of service %s", limits.Quote(to), l.service)
	case l.rollingOut() && l.rollout.GetDeferred() != 0:
		return spec.GetCanaryVariant(), nil
	case l.rollingOut():
		return cmp.Or(l.rollout.GetFallbackVariant(), spec.GetStableVariant()), nil
	case len(l.serving) != 1:
		return "", precondition("service", "%s has no single variant with all traffic: use dona rollout weights", l.service)
	}
	return l.serving[0], nil
}
