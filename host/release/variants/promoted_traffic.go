package variants

import (
	"github.com/dodona-project/dodona/host/release/callcounts"
	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// This file decides for how long the traffic after a promotion is recorded: while the promotion stands,
// and an earlier variant is kept as the way back.

// RecordedPromotion returns the ID of the rollout whose later traffic is being recorded, or "".
func (m *Manager) RecordedPromotion(tx store.ReadTx, service string) (string, error) {
	if m.Records == nil {
		return "", nil
	}
	h, err := m.Records.VariantHistory(tx, service)
	if err != nil || !(history{h}).keepsWayBack(h.RecordedPromotion) {
		return "", err
	}
	return h.RecordedPromotion.RolloutId, nil
}

// keepsWayBack accepts nil.
func (h history) keepsWayBack(p *statev1.RecordedPromotion) bool {
	variant, replaced := h.index(p.GetVariant()), h.index(p.GetReplaced())
	if variant < 0 || h.Variants[variant].RolloutId != p.GetRolloutId() || h.Variants[variant].Outcome != promoted {
		return false
	}
	return replaced >= 0 && h.Variants[replaced].Stage == retiring || h.Bake.GetRolloutId() == p.RolloutId
}

// startRecording follows a promotion, once the history has the replaced variant on standby.
func (m *Manager) startRecording(tx store.Tx, r *statev1.Rollout) error {
	if m.Records == nil {
		return nil
	}
	service := r.Spec.GetService()
	stored, err := m.Records.VariantHistory(tx, service)
	if err != nil {
		return err
	}
	h := history{stored}
	if err := m.endRecording(tx, service, h); err != nil {
		return err
	}
	next := &statev1.RecordedPromotion{RolloutId: r.Id, Variant: r.Spec.GetCanaryVariant(), Replaced: r.Spec.GetStableVariant()}
	if h.keepsWayBack(next) {
		h.RecordedPromotion = next
		if err := callcounts.StartPromoted(tx, r, m.WallClock()); err != nil {
			return err
		}
	}
	return m.Records.PutVariantHistory(tx, service, stored)
}

// endRecording changes h, which the caller must save.
func (m *Manager) endRecording(tx store.Tx, service string, h history) error {
	p := h.RecordedPromotion
	if p == nil {
		return nil
	}
	h.RecordedPromotion = nil
	traffic, err := callcounts.LoadPromoted(tx, service, p.RolloutId)
	if err != nil || traffic == nil {
		return err
	}
	at := h.index(p.Variant)
	withdrawn := at >= 0 && h.Variants[at].RolloutId == p.RolloutId && h.Variants[at].Outcome != promoted
	return traffic.End(tx, m.WallClock(), withdrawn)
}
