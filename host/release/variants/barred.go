package variants

import (
	"slices"

	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// An old version may have the hole that an urgent release has closed, or may not suit migrated data.
// It is then barred: it keeps running as the way back, but gets no request, not even as a last
// resort. The bar outlasts later rollouts, and history.keep lifts it when the variant gets traffic again.

// barAfterPromotion bars the earlier variants if an operator has forced a promotion, or it has a migration.
func (m *Manager) barAfterPromotion(tx store.Tx, r *statev1.Rollout, forced bool) error {
	service := r.GetSpec().GetService()
	switch {
	case slices.Contains(r.GetAccepted(), comparison.Migration):
		return m.BarReplaced(tx, service, records.AfterMigration)
	case forced:
		return m.BarReplaced(tx, service, records.AfterSkippedChecks)
	}
	return nil
}

// BarReplaced bars every variant whose release has ended, and that has no traffic. The caller must
// publish a new snapshot.
func (m *Manager) BarReplaced(tx store.Tx, service, reason string) error {
	if m.Records == nil {
		return nil
	}
	l, err := m.loadLineup(tx, service)
	if err != nil || l.weights.Proportional { // a rolling update requires the old endpoints until it has replaced them
		return err
	}
	required := l.withRequests()
	if l.rollingOut() {
		required = append(slices.Clip(required), l.rollout.Spec.GetStableVariant(), l.rollout.Spec.GetCanaryVariant())
	}
	for _, v := range l.Variants {
		hasEnded := v.Outcome != noOutcome && l.quarantined(v.Variant) == nil
		if hasEnded && !slices.Contains(required, v.Variant) {
			v.Barred = reason
		}
	}
	return m.Records.PutVariantHistory(tx, service, l.VariantHistory)
}

// whyBarred returns "" for a variant that may get requests.
func (h history) whyBarred(variant string) string {
	return records.WhyBarred(h.VariantHistory, variant)
}
