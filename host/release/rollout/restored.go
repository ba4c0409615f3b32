package rollout

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/replication"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const restoredReason = "the store has lost data, so this rollout may have ended; the canary has no share until you resume or abort it"

// RestoreWarnings names the rollouts that are live in a restored or adopted store.
func RestoreWarnings(ctx context.Context, st store.Store) (warnings []string) {
	var live []store.Entry
	if err := st.View(ctx, func(tx store.ReadTx) (err error) {
		live, err = tx.Scan(liveIndex, 0, store.MaxScore, 0)
		return err
	}); err != nil {
		return []string{fmt.Sprintf("rollouts that are live in this data are paused at 0%%, but cannot be listed: %v", err)}
	}
	for _, e := range live {
		warnings = append(warnings, fmt.Sprintf("the rollout of %[1]s is live in this data, so it is paused at 0%%; run dona rollout resume %[1]s or dona rollout abort %[1]s", e.Member))
	}
	return warnings
}

// A Recovery keeps a loss of data from reviving a rollout that has ended. It pauses the live rollouts
// of a restored or adopted store at 0%. If only a restored quarantine is left of a rollback, it pauses that
// rollout too, or repeats the rollback of a promoted one.
type Recovery struct{ Controller *Controller }

// Run must return before clients get the data. The controller also calls it at each tick.
func (r Recovery) Run(ctx context.Context) error {
	c := r.Controller
	if c.o.LastRestore == nil {
		return nil
	}
	var lost, live []store.Entry
	err := c.o.Store.View(ctx, func(tx store.ReadTx) (lostErr error) {
		lost, lostErr = tx.Scan(records.LostRollbacks, 0, store.MaxScore, 0)
		lossMS, err := r.pendingLoss(tx)
		live = nil
		if err == nil && lossMS != 0 {
			live, err = tx.Scan(liveIndex, 0, uint64(lossMS), 0)
		}
		return cmp.Or(lostErr, err)
	})
	if err != nil {
		return err
	}
	for i, e := range slices.Concat(lost, live) {
		err = errors.Join(err, r.correct(replication.Urgent(ctx), e.Member, i < len(lost)))
	}
	return err
}

// pendingLoss returns the time of the restore or adoption that awaits its release, or 0.
func (r Recovery) pendingLoss(tx store.ReadTx) (int64, error) {
	last, err := r.Controller.o.LastRestore(tx)
	if !last.Held && !last.Unconfirmed {
		return 0, err
	}
	return units.ToMS(last.Since), err
}

// correct also takes a listed service out of records.LostRollbacks.
func (r Recovery) correct(ctx context.Context, service string, listed bool) error {
	c := r.Controller
	var after *statev1.Rollout
	var event Event
	err := c.updateAsRequired(ctx, func(tx store.Tx, durability store.Durability) error {
		event = None
		s, d, err := r.decide(tx, service)
		switch {
		case err != nil:
			return err
		case d.Event != None && durability != store.Hard:
			return records.ErrNeedsDurable
		case d.Event != None:
			event = d.Event
			after, err = c.commit(tx, service, s, d, "host:"+c.o.HostID)
		}
		if err != nil || !listed {
			return err
		}
		return tx.IndexDelete(records.LostRollbacks, service)
	})
	if err == nil {
		c.took(service, event, after)
	}
	return err
}

func (r Recovery) decide(tx store.ReadTx, service string) (s *scene, d Decision, err error) {
	c := r.Controller
	s, err = c.scene(tx, service)
	if err != nil || s == nil || s.state.deferred != 0 {
		return s, d, err
	}
	rolledBack, quarantineErr := c.isQuarantined(tx, service, s.state.Plan.Canary)
	weights, _, weightsErr := c.o.Service.Weights(tx, service)
	lossMS, err := r.pendingLoss(tx)
	predates := s.record.CreatedMs <= lossMS && s.record.RestoredMs != lossMS
	if err := cmp.Or(quarantineErr, weightsErr, err); err != nil {
		return s, d, err
	}
	lostRollback := rolledBack && !s.state.pausedAtZero()
	switch {
	case s.state.Phase == Promoted && rolledBack && weights.GetRolloutId() == s.state.ID:
		s.evidence.Op, s.evidence.OpReason = RollBack, "the store had lost this rollback"
		d = Step(s.state, s.evidence, s.now)
	case s.state.Phase.Live() && (predates || lostRollback):
		s.record.RestoredMs = lossMS
		d = s.state.pauseAtZero(c.o.WallClock().Unix())
	}
	return s, d, nil
}

// pauseAtZero uses the record of a pause of the canary, which any later transition ends.
func (s State) pauseAtZero(wallUnix int64) Decision {
	d := Decision{Next: s}
	n := &d.Next
	if s.Phase != Paused {
		n.PausedFrom = s.Phase
	}
	d.move(WasPaused, Paused, "restore", restoredReason)
	n.awaitingApproval = false // so that resuming it is no approval
	n.pause = &statev1.CanaryPause{Active: true, ChangedUnix: wallUnix, Count: s.pause.GetCount(), Unrelated: s.pause.GetUnrelated()}
	return d
}

func (s State) pausedAtZero() bool { return s.Phase == Paused && s.pause.GetActive() }

// checkContinues rejects a command that would advance a rollout whose quarantine was restored.
func (r Recovery) checkContinues(tx store.ReadTx, service string, s State, op Op) error {
	if !s.pausedAtZero() || !slices.Contains([]Op{Resume, PromoteStep, PromoteAll}, op) {
		return nil
	}
	if quarantined, err := r.Controller.isQuarantined(tx, service, s.Plan.Canary); err != nil || !quarantined {
		return err
	}
	return precondition("action", "is %s: %s was rolled back and is quarantined; run dona rollout abort %s, or first dona rollout lift %[3]s %[2]s",
		op, s.Plan.Canary, service)
}
