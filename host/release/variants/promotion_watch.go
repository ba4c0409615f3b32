package variants

import (
	"cmp"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/release/afterpromotion"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// This file acts on the checks that continue after a promotion. The rollout controller measures
// them, and package afterpromotion has their rules.

func (h history) watch() afterpromotion.Watch {
	return afterpromotion.Watch{PromotionWatch: h.GetPromotionWatch()}
}

// PromotionWatch returns a service's running checks. Its record is nil if there are none.
func (m *Manager) PromotionWatch(tx store.ReadTx, service string) (afterpromotion.Watch, error) {
	if m.Records == nil {
		return afterpromotion.Watch{}, nil
	}
	h, err := m.Records.VariantHistory(tx, service)
	return history{h}.watch(), err
}

// startWatch replaces the checks of the previous promotion with those of r, if it has any.
func (m *Manager) startWatch(tx store.Tx, r *statev1.Rollout, forced bool) error {
	service := r.GetSpec().GetService()
	previous, err := m.PromotionWatch(tx, service)
	if err != nil {
		return err
	}
	if previous.Running() {
		if err := endWatch(tx, previous, previous.Cancelled(r.Spec.CanaryVariant+" was promoted")); err != nil {
			return err
		}
	}
	return m.editVariants(tx, service, func(h history) {
		h.PromotionWatch = afterpromotion.Start(r, forced, tx.Now()).PromotionWatch
	})
}

// endWatch moves the outcome of a watch to its rollout's record, and deletes the runs of its checks.
func endWatch(tx store.Tx, w afterpromotion.Watch, outcome *donav1.AfterPromotionStatus) error {
	service := w.Spec.GetService()
	for i := range w.Spec.GetAnalysis() {
		if err := tx.Delete(records.PromotedRunKey(service, i)); err != nil {
			return err
		}
	}
	for _, key := range []string{records.Key(service), records.HistoryKey(service, w.RolloutId)} {
		var r statev1.Rollout
		if err := records.LoadOptional(tx, key, &r); err != nil {
			return err
		}
		if r.Id == w.RolloutId {
			r.AfterPromotion, r.AfterPromotionResults = outcome, w.Results()
			return store.Save(tx, key, &r)
		}
	}
	return nil
}

// watchChecks counts the newest results of the checks after a promotion, and rolls back on a breach.
// Otherwise it updates the watch in l's history, and returns its concerns.
func (m *Manager) watchChecks(tx store.Tx, l *lineup, durability store.Durability) (concerns []*statev1.Concern, rolledBack *statev1.Rollout, err error) {
	w := l.watch()
	if !w.Running() {
		return nil, nil, nil
	}
	if cause := l.endOfWatch(w); cause != "" {
		l.PromotionWatch = nil
		return nil, nil, endWatch(tx, w, w.Cancelled(cause))
	}
	results, resultsErr := m.Rollouts.ResultsAfterPromotion(tx, w)
	obstacle, err := m.rollbackObstacle(tx, l, w)
	if err := cmp.Or(resultsErr, err); err != nil {
		return nil, nil, err
	}
	breached := w.Count(results, tx.Now())
	if breached != nil && obstacle == "" {
		rolledBack, err := m.rollBackForCheck(tx, l, w, breached, durability)
		if err != nil || rolledBack != nil {
			return nil, rolledBack, err
		}
		obstacle = w.Spec.StableVariant + " cannot take the traffic"
	}
	if !w.Ended() {
		return withDifferences(w.Concerns(obstacle), results), nil, nil
	}
	l.PromotionWatch = nil
	return nil, nil, endWatch(tx, w, w.Status(""))
}

// withDifferences gives the warning of each breach the first failure that its check has named.
// Once that is accepted, the check's next result names the next one.
func withDifferences(concerns []*statev1.Concern, results []afterpromotion.Result) []*statev1.Concern {
	for _, c := range concerns {
		at := slices.IndexFunc(results, func(r afterpromotion.Result) bool { return r.Name == c.Subject })
		if at >= 0 && c.Kind == statev1.Concern_KIND_CHECK_BREACHED {
			c.Difference = cmp.Or(classify.OnlyOwn(results[at].Differences)...)
		}
	}
	return concerns
}

// endOfWatch explains why the checks no longer measure what they were meant to, or returns "".
func (l *lineup) endOfWatch(w afterpromotion.Watch) string {
	measured, _ := w.Variants()
	switch {
	case l.rollout.GetDeferred() != 0 && l.rollout.GetId() == w.RolloutId:
		return "a rollback is deferred"
	case l.weights.GetRolloutId() == "":
		return "the weights were set directly"
	case l.stableVariant() != measured:
		return measured + " no longer serves"
	case w.RolledBack() && l.laterRolloutHadTraffic(w):
		return l.rollout.GetSpec().GetCanaryVariant() + " got traffic"
	}
	return ""
}

func (l *lineup) laterRolloutHadTraffic(w afterpromotion.Watch) bool {
	r := l.rollout
	if r.GetId() == w.RolloutId || r.GetFirstWeightsVersion() == 0 {
		return false
	}
	schedule := r.GetSpec().GetSchedule()
	return r.GetStepIndex() > 0 || len(schedule) == 0 || schedule[0].GetBasisPoints() > 0
}

// rollbackObstacle explains why a breach can only warn, or returns "". It records a cause that lasts.
func (m *Manager) rollbackObstacle(tx store.ReadTx, l *lineup, w afterpromotion.Watch) (string, error) {
	if w.RolledBack() || w.OnlyWarns != "" {
		return w.OnlyWarns, nil
	}
	variant, replaced := w.Variants()
	own, ownErr := l.accepted(tx, variant)
	newest, newestErr := records.AcceptedIn(tx, l.rollout)
	mayMove, err := m.mayMoveTraffic(tx, l)
	if err := cmp.Or(ownErr, newestErr, err); err != nil {
		return "", err
	}
	record := l.record(replaced)
	switch {
	case slices.Contains(own, comparison.Migration), slices.Contains(newest, comparison.Migration), records.Migrated(l.Bake):
		w.OnlyWarns = afterpromotion.Migrated
	case l.laterRolloutHadTraffic(w):
		w.OnlyWarns = "the later rollout of " + l.rollout.GetSpec().GetCanaryVariant() + " got traffic"
	case l.weights.Proportional:
		return "a rolling update is replacing " + replaced, nil
	case record.GetOutcome() != promoted, record.GetStage() == retired, l.quarantined(replaced) != nil:
		return replaced + " is no longer on standby", nil
	case l.eligible[replaced] == 0:
		return replaced + " is not running", nil
	case !mayMove:
		return "a deployment, a deferred rollback or a restore is in progress", nil
	}
	return w.OnlyWarns, nil
}

// rollBackForCheck returns the traffic to the replaced variant, which is then measured in turn. It
// returns nil if that variant cannot serve.
func (m *Manager) rollBackForCheck(tx store.Tx, l *lineup, w afterpromotion.Watch, c *statev1.WatchedCheck, durability store.Durability) (*statev1.Rollout, error) {
	variant, replaced := w.Variants()
	r := release{phase: inStandby, writes: replaced}
	r.Variant, r.Earlier, r.Spec = variant, []string{replaced}, w.Spec
	if l.Bake != nil {
		r.phase = inBake
	}
	breach := Breach{Reason: w.RollbackReason(c), Cause: donav1.RolloutStatus_CAUSE_BREACH_AFTER_PROMOTION, Watch: w, Check: c}
	rolledBack, err := m.rollBack(tx, l, r, breach, durability)
	if err != nil || rolledBack == nil {
		return nil, err
	}
	next := w.AfterRollback(c, rolledBack.GetId(), tx.Now())
	if next.RolloutId != w.RolloutId { // a later rollout had replaced the promotion's record
		if err := endWatch(tx, w, w.RolledBackBy(c)); err != nil {
			return nil, err
		}
	}
	return rolledBack, m.editVariants(tx, l.service, func(h history) { h.PromotionWatch = next.PromotionWatch })
}

// checkedUntil returns until when the checks of its successor are due to keep a replaced variant. It
// is zero if they do not keep it.
func (h history) checkedUntil(variant string) time.Time {
	w := h.watch()
	if !w.Running() || w.RolledBack() || w.Spec.GetStableVariant() != variant {
		return time.Time{}
	}
	return w.Until()
}

// keptAfterCheckRollback reports whether a check has rejected a variant, and may still turn out to
// breach without it.
func (h history) keptAfterCheckRollback(variant string) bool {
	w := h.watch()
	return w.RolledBack() && w.Spec.GetCanaryVariant() == variant
}

// AfterPromotion returns the state of the checks after a rollout's promotion and their results, or
// the state of the running checks of its stable variant. The status is nil if there is neither.
func (m *Manager) AfterPromotion(tx store.ReadTx, service string, r *statev1.Rollout) (*donav1.AfterPromotionStatus, []*donav1.AnalysisResult, error) {
	w, err := m.PromotionWatch(tx, service)
	switch {
	case err != nil:
		return nil, nil, err
	case w.Running() && w.RolloutId == r.GetId():
		status, err := m.watchStatus(tx, service, w)
		return status, w.Results(), err
	case r.GetAfterPromotion() != nil:
		return r.AfterPromotion, r.AfterPromotionResults, nil
	case w.Running() && !w.RolledBack() && w.Spec.GetCanaryVariant() == r.GetSpec().GetStableVariant():
		status, err := m.watchStatus(tx, service, w)
		return status, nil, err
	}
	return nil, nil, nil
}

func (m *Manager) watchStatus(tx store.ReadTx, service string, w afterpromotion.Watch) (*donav1.AfterPromotionStatus, error) {
	l, err := m.loadLineup(tx, service)
	if err != nil {
		return nil, err
	}
	obstacle, err := m.rollbackObstacle(tx, l, w)
	return w.Status(obstacle), err
}
