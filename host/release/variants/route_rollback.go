package variants

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/internal/text"
	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/afterpromotion"
	"github.com/dodona-project/dodona/host/release/callcounts"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/evidence/judge"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// By the time of a bake, the old version may no longer suit the data, and only traffic shows that. So
// the rejected version keeps running after a rollback, and the two change roles. If the old one proves
// worse, the traffic returns, and nothing further is automatic.

// A Breach is the cause of a rollback after a promotion.
type Breach struct {
	Reason string
	Cause  donav1.RolloutStatus_Cause
	// For a finding of package judge:
	Difference, subject string
	// For a check:
	Watch afterpromotion.Watch
	Check *statev1.WatchedCheck
}

// breach describes a finding that is proven.
func (r release) breach(f judge.Finding) Breach {
	when := map[phase]string{inStandby: "after its promotion, ", inBake: "after the promotion, ", afterRollback: "after the rollback, "}
	control := r.reads
	if !f.HasReads() {
		control = r.writes
	}
	cause := donav1.RolloutStatus_CAUSE_BREACH_AFTER_PROMOTION
	if r.phase == afterRollback {
		cause = donav1.RolloutStatus_CAUSE_BREACH
	}
	return Breach{Reason: text.Line(when[r.phase] + f.Describe(r.Variant, control)), Cause: cause, Difference: f.Difference(), subject: f.Subject()}
}

// rollBack takes the traffic from a promoted variant that has proved worse. It returns nil if the
// other variant cannot serve.
func (m *Manager) rollBack(tx store.Tx, l *lineup, r release, breach Breach, durability store.Durability) (*statev1.Rollout, error) {
	if durability != store.Hard {
		return nil, records.ErrNeedsDurable
	}
	to := r.wayBack()
	plan, err := m.PlanReturn(tx, l.service, to)
	if err == nil && plan.Lift {
		err = m.UndoRollback(tx, m.Actor, l.service, breach.subject+" failed on "+r.Variant+"; both versions have a fault", breach.Reason)
	}
	if err != nil {
		return nil, err
	}
	rolledBack, err := m.Rollouts.RollBackTo(tx, l.service, to, plan, breach)
	if err != nil || rolledBack == nil {
		return nil, err
	}
	return rolledBack, m.editVariants(tx, l.service, func(h history) {
		h.endTests(false)
		// An automatic rollout that this has superseded may be the fix.
		if spec := l.rollout.GetSpec(); plan.Supersede && spec.GetAuto() && !records.PausedByOperator(l.rollout) {
			h.queue(spec.GetCanaryVariant(), tx.Now())
		}
		if r.phase == inBake {
			standby := units.Seconds(*cmp.Or(r.Spec.StandbySeconds, new(uint32(DefaultStandbySeconds))))
			h.BakeRollback = &statev1.BakeRollback{
				RolloutId: rolledBack.GetId(), Restored: to, Rejected: r.Variant, Spec: r.Spec,
				StandbyUntilMs: units.ToMS(tx.Now().Add(standby)), DeadlineMs: units.ToMS(tx.Now().Add(maxWarnedStandby)),
			}
		}
	})
}

// UndoRollback lifts the quarantine of the variant that a bake has rejected, before the traffic returns to
// it. because is for the alarm, and reason for the audit log.
func (m *Manager) UndoRollback(tx store.Tx, actor, service, because, reason string) error {
	var rejected string
	err := m.editVariants(tx, service, func(h history) {
		rejected, h.Bake = h.BakeRollback.Rejected, nil
		h.BakeRollback.Alarm = fmt.Sprintf("%s was rolled back, but serves again because %s, so release a fix", rejected, because)
	})
	if err != nil {
		return err
	}
	return m.Rollouts.Lift(tx, actor, service, rejected, reason)
}

// ServesDespiteFault reports whether UndoRollback has given a variant the traffic. Its failures are
// expected then, and must not move the traffic a third time.
func (m *Manager) ServesDespiteFault(tx store.ReadTx, service, variant string) (bool, error) {
	if m.Records == nil {
		return false, nil
	}
	h, err := m.Records.VariantHistory(tx, service)
	undone := h.GetBakeRollback()
	return undone.GetAlarm() != "" && undone.GetRejected() == variant, err
}

// releaseAfterRollback returns the restored variant, while the rejected one could take over again.
func (l *lineup) releaseAfterRollback() (_ release, found bool) {
	b := l.BakeRollback
	if b == nil || b.Alarm != "" || l.quarantined(b.Rejected) == nil {
		return release{}, false
	}
	return release{
		Release: callcounts.Release{ID: b.RolloutId + "/rollback", Variant: b.Restored, Earlier: []string{b.Rejected}, Spec: b.Spec, Restored: true},
		phase:   afterRollback, reads: b.Rejected, writes: b.Rejected, deadline: units.FromMS(b.DeadlineMs),
		predecessor: b.Rejected,
	}, true
}

// expireBakeRollback ends the evaluation of a rollback, or its alarm, when its time is up or another
// variant serves.
func (l *lineup) expireBakeRollback(now time.Time) {
	b := l.BakeRollback
	if b == nil || l.rollout.GetDeferred() != 0 {
		return
	}
	serving, until := b.Restored, b.StandbyUntilMs
	switch {
	case b.Alarm != "":
		serving, until = b.Rejected, b.DeadlineMs
	case l.quarantined(b.Rejected) == nil:
		until = 0
	case slices.Contains(l.Suspicions.GetKept(), b.Rejected):
		until = b.DeadlineMs
	}
	if l.stableVariant() != serving || units.ToMS(now) >= until {
		l.BakeRollback = nil
	}
}
