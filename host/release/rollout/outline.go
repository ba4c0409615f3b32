package rollout

import (
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Outline is the part of a rollout that does not change from step to step.
type Outline struct {
	ID, Canary, Stable string
	Active             bool
	Withdrawn          Phase // RolledBack or Aborted, also while that is deferred; otherwise 0
	Reinstated         bool  // the canary serves again, because stable failed after the rollback
}

// Outline describes a service's latest rollout. It is zero if there is none.
func (c *Controller) Outline(tx store.ReadTx, service string) (Outline, error) {
	var r statev1.Rollout
	if version, err := store.Load(tx, records.Key(service), &r); err != nil || version == 0 {
		return Outline{}, err
	}
	s, err := stateOf(&r)
	o := Outline{ID: s.ID, Canary: s.Plan.Canary, Stable: s.Plan.Stable, Active: s.Phase.Live()}
	if o.Active {
		o.Withdrawn, o.Reinstated = s.deferred, s.reinstated
	} else if s.Phase == RolledBack || s.Phase == Aborted {
		o.Withdrawn = s.Phase
	}
	return o, err
}
