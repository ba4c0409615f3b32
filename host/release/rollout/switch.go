package rollout

import (
	"github.com/dodona-project/dodona/host/release/variants"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Switch gives all traffic to spec's canary inside tx, which must be durable, and records
// that as a promoted rollout. It supersedes a rollout in progress. Of spec it uses only the
// service, the variants, standby_seconds and min_capacity_percent. The stable variant need
// not have endpoints. It returns Precondition if the canary is quarantined.
func (c *Controller) Switch(tx store.Tx, actor string, spec *donav1.StartRolloutRequest, reason string) (id string, err error) {
	return c.switchTo(tx, actor, &donav1.StartRolloutRequest{
		Service: spec.GetService(), CanaryVariant: spec.GetCanaryVariant(), StableVariant: spec.GetStableVariant(),
		StandbySeconds: spec.StandbySeconds, MinCapacityPercent: spec.MinCapacityPercent,
	}, reason)
}

// UndoSwitch rolls back the service's latest rollout, a switch, inside tx, which must be durable. Call
// committed after tx commits. It is nil if the standby cannot take the traffic, and nothing has changed.
func (c *Controller) UndoSwitch(tx store.Tx, service, standby, reason string) (committed func(), err error) {
	breach := variants.Breach{Reason: reason, Cause: donav1.RolloutStatus_CAUSE_BREACH_AFTER_PROMOTION}
	after, err := actions{c}.RollBackTo(tx, service, standby, variants.Return{UndoLatest: true}, breach)
	if err != nil || after == nil {
		return nil, err
	}
	return func() {
		c.took(service, Rollback, after)
		c.again()
	}, nil
}

// switchTo is Switch with all of spec's settings except its steps, which it sets.
func (c *Controller) switchTo(tx store.Tx, actor string, spec *donav1.StartRolloutRequest, reason string) (id string, err error) {
	service := spec.GetService()
	spec.Steps, spec.StepSeconds = []uint32{100}, limits.MinStepSeconds
	p := &Prepared{c: c, id: NewID("r", c.o.WallClock()), req: spec}
	if err := CheckStart(p.req); err != nil {
		return "", err
	}
	if quarantined, err := c.isQuarantined(tx, service, spec.GetCanaryVariant()); err != nil {
		return "", err
	} else if quarantined {
		return "", precondition("canary_variant", "is %s, which is quarantined: lift the quarantine first", limits.Quote(spec.GetCanaryVariant()))
	}
	s, err := c.scene(tx, service)
	if err != nil {
		return "", err
	}
	if err := p.supersede(tx, actor, s); err != nil {
		return "", err
	}
	if _, err := p.begin(tx, actor, s); err != nil {
		return "", err
	}
	if s, err = c.scene(tx, service); err != nil {
		return "", err
	}
	d := Decision{Next: s.state}
	d.move(Promote, Promoted, "operator", reason)
	d.Next.cause = byOperator
	_, err = c.commit(tx, service, s, d, actor)
	return p.id, err
}
