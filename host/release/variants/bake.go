package variants

import (
	"cmp"
	"slices"

	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/callcounts"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const ownGateOnlyWarns = "; " + ownCheckDecides + ", so a fault that the host finds only raises an alarm"

// startBake gives the variant that r has promoted a fallback, or ends an earlier bake if r has no
// bake time. The history must already have the replaced variant on standby.
func (m *Manager) startBake(tx store.Tx, r *statev1.Rollout, forced bool) error {
	spec := r.GetSpec()
	if spec.GetBakeSeconds() == 0 || m.Records == nil {
		return m.editVariants(tx, spec.GetService(), func(h history) { h.Bake = nil })
	}
	l, err := m.loadLineup(tx, spec.Service)
	record, callsErr := callcounts.LoadBake(tx, spec.Service)
	if err := cmp.Or(err, callsErr); err != nil {
		return err
	}
	now, duration := units.ToMS(tx.Now()), units.Seconds(spec.GetBakeSeconds()).Milliseconds()
	settings := &donav1.BakeSettings{
		Variant: spec.CanaryVariant, Fallback: spec.StableVariant,
		Accepted: classify.WithoutOwn(r.Accepted), SuccessStatuses: limits.HTTPStatuses(spec.SuccessStatuses),
	}
	b := &statev1.Bake{Settings: settings, RolloutId: r.Id, Replaced: spec.StableVariant, FallbackSinceMs: now, DeadlineMs: now + duration, Forced: forced}
	b.OwnGate = comparegate.SelectedAsAdvisory(spec)
	// With daily releases, one rarely used route would otherwise keep the same fallback for weeks.
	// So once it has been kept for a whole bake time, the replaced variant takes its place, provided
	// that it has served half of the most used routes.
	mostlyUsed := 2*len(record.Evidence.GetUnused()) <= len(record.Evidence.GetUsual())
	outdated := mostlyUsed && now-l.Bake.GetFallbackSinceMs() >= duration
	if earlier := l.Bake; l.protects(spec.StableVariant) && !outdated {
		settings.Fallback = earlier.Settings.Fallback
		settings.Accepted = records.Union(settings.Accepted, earlier.Settings.Accepted)
		b.FallbackSinceMs = earlier.FallbackSinceMs
	}
	if spec.StandbySeconds == nil {
		l.endStandbys(settings.Fallback, b.Replaced)
	}
	callcounts.StartBake(record, settings, r, m.WallClock())
	b.Unproven = verdict.Unproven(record.Evidence)
	noteUntried(b, record.Evidence)
	l.Bake = b
	return cmp.Or(callcounts.SaveBake(tx, l.service, record), m.Records.PutVariantHistory(tx, l.service, l.VariantHistory))
}

// protects reports whether a variant is unproven, and has a fallback that can serve.
func (l *lineup) protects(variant string) bool {
	unproven := l.Bake.GetSettings().GetVariant() == variant && l.Bake.GetUnproven() != ""
	return unproven && l.usableFallback() != ""
}

// usableFallback returns the fallback of the running bake if it can serve, and otherwise "".
func (l *lineup) usableFallback() string {
	fallback := l.Bake.GetSettings().GetFallback()
	if l.eligible[fallback] == 0 || l.whyBarred(fallback) != "" {
		return ""
	}
	return fallback
}

// awaitsVisitors reports whether a variant is kept as the way back from an unproven or suspected one.
func (h history) awaitsVisitors(variant string) bool {
	isFallback := h.Bake.GetUnproven() != "" && h.Bake.GetSettings().GetFallback() == variant
	return isFallback || slices.Contains(h.Suspicions.GetKept(), variant)
}

// endStandbys lets the standby time of the replaced variants expire. They still stop only when that is safe.
func (h history) endStandbys(except ...string) {
	for _, v := range h.Variants {
		if v.Stage == retiring && v.Outcome == promoted && !slices.Contains(except, v.Variant) {
			v.StandbyMs, v.RetireMs = 0, 0
		}
	}
}

// saveHistory also ends a bake whose fallback is no longer on standby, and the recording of its traffic.
// baked means that the stored history has a bake.
func (m *Manager) saveHistory(tx store.Tx, service string, h history, baked bool) error {
	if i := h.index(h.Bake.GetSettings().GetFallback()); i < 0 || h.Variants[i].Stage != retiring {
		h.Bake = nil
	}
	if !h.keepsWayBack(h.RecordedPromotion) {
		if err := m.endRecording(tx, service, h); err != nil {
			return err
		}
	}
	if baked && h.Bake == nil {
		record, err := callcounts.LoadBake(tx, service)
		if err != nil {
			return err
		}
		record.Evidence = nil
		if err := callcounts.SaveBake(tx, service, record); err != nil {
			return err
		}
	}
	return m.Records.PutVariantHistory(tx, service, h.VariantHistory)
}

// FallbackForRollback returns the variant that an operator's rollback of the latest promotion must
// return to because the replaced one has retired, or "".
func (m *Manager) FallbackForRollback(tx store.ReadTx, service string) (string, error) {
	if b, err := m.loadBake(tx, service); err != nil || b == nil {
		return "", err
	}
	l, err := m.loadLineup(tx, service)
	if err != nil || !l.promotionStands() || l.onStandby(l.Bake.Replaced) {
		return "", err
	}
	if fallback := l.Bake.Settings.GetFallback(); l.eligible[fallback] > 0 && !records.Migrated(l.Bake) {
		return fallback, nil // even if skipped checks have barred it
	}
	return "", nil
}

func (m *Manager) loadBake(tx store.ReadTx, service string) (*statev1.Bake, error) {
	if m.Records == nil {
		return nil, nil
	}
	h, err := m.Records.VariantHistory(tx, service)
	return h.GetBake(), err
}

// BakeStatus describes the running bake for the rollout that began it, and for later ones. It is
// otherwise nil.
func (m *Manager) BakeStatus(tx store.ReadTx, service string, r *statev1.Rollout) (*donav1.BakeStatus, error) {
	if m.Records == nil {
		return nil, nil
	}
	h, err := m.Records.VariantHistory(tx, service)
	b := h.GetBake()
	if err != nil || b == nil {
		return nil, err
	}
	variant, fallback := b.Settings.GetVariant(), b.Settings.GetFallback()
	beganIt := r.GetId() == b.RolloutId && records.Promoted(r)
	if !beganIt && r.GetSpec().GetStableVariant() != variant {
		return nil, nil
	}
	endpoints, err := m.Service.LegalEndpoints(tx, service, fallback)
	state := variant + " is baking: " + b.Unproven
	protection := fallback + " is the standby until " + variant + " is proven, or until " + units.FromMS(b.DeadlineMs).UTC().Format("Jan 2 15:04 UTC")
	if b.Unproven == "" {
		state = variant + " has no usual route left to prove"
		if b.Expired {
			state = "the bake time of " + variant + " ended before it was proven"
		}
		protection = fallback + " is the standby until its standby time ends"
		if slices.Contains(h.GetSuspicions().GetKept(), fallback) {
			protection += ", and for as long as a warning keeps it"
		}
	}
	switch {
	case records.Migrated(b):
		protection = fallback + " gets no requests because of a migration, so a fault only raises an alarm"
	case records.WhyBarred(h, fallback) != "":
		protection = fallback + " gets no requests because " + records.WhyBarred(h, fallback) + ", so a fault only raises an alarm"
	case endpoints == 0:
		protection = "its standby " + fallback + " is not running, so a fault only raises an alarm"
	case b.OwnGate:
		protection += ownGateOnlyWarns
	case h.GateReplaced:
		protection += ownGateOnlyWarns + ", unless it is a server error"
	}
	return &donav1.BakeStatus{Variant: variant, Fallback: fallback, Unproven: b.Unproven, DeadlineUnix: b.DeadlineMs / 1000, Summary: state + "; " + protection}, err
}
