package rollout

import (
	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A Transition describes a change of a rollout's state.
type Transition struct {
	Event   Event
	Actor   string
	Record  *statev1.Rollout // after the change; read-only
	Steps   int
	Percent float64 // the canary's share before the change
	Alarm   string  // set if a rollback or abort is deferred

	NextPercent float64 // the canary's share after the change

	Summary *donav1.ReleaseSummary // after the change; read-only
}

// announce reports a transition inside the transaction that writes it.
func (c *Controller) announce(tx store.Tx, service string, s *scene, d Decision, next *statev1.Rollout, actor string) error {
	if err := tx.IndexPut(recentIndex, service, uint64(units.ToMS(s.now))); err != nil || c.o.Changed == nil {
		return err
	}
	t := Transition{Event: d.Event, Actor: actor, Record: next, Steps: len(d.Next.Plan.Steps), Percent: float64(s.state.trafficShare()) / units.PerPercent}
	t.NextPercent = float64(d.Next.trafficShare()) / units.PerPercent
	t.Summary = c.summaryOfTransition(tx, d, next, s.evidence.fleet)
	if d.Next.deferred != 0 {
		t.Alarm = d.Next.alarm().GetText()
	}
	return c.o.Changed(tx, t)
}
