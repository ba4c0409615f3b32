package variants

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/internal/text"
	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/callcounts"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	waiting  = statev1.VariantRecord_STAGE_WAITING
	retiring = statev1.VariantRecord_STAGE_RETIRING
	retired  = statev1.VariantRecord_STAGE_RETIRED

	noOutcome  = donav1.VariantStatus_OUTCOME_UNSPECIFIED
	promoted   = donav1.VariantStatus_OUTCOME_PROMOTED
	rolledBack = donav1.VariantStatus_OUTCOME_ROLLED_BACK
	aborted    = donav1.VariantStatus_OUTCOME_ABORTED
	superseded = donav1.VariantStatus_OUTCOME_SUPERSEDED
)

var outcomeOf = map[donav1.RolloutStatus_State]donav1.VariantStatus_Outcome{
	donav1.RolloutStatus_STATE_PROMOTED:    promoted,
	donav1.RolloutStatus_STATE_ROLLED_BACK: rolledBack,
	donav1.RolloutStatus_STATE_ABORTED:     aborted,
	donav1.RolloutStatus_STATE_SUPERSEDED:  superseded,
}

// history records the lifecycle of a service's variants, oldest first.
type history struct{ *statev1.VariantHistory }

func (m *Manager) editVariants(tx store.Tx, service string, edit func(history)) error {
	if m.Records == nil {
		return nil
	}
	h, err := m.Records.VariantHistory(tx, service)
	if err != nil {
		return err
	}
	baked := h.Bake != nil
	edit(history{h})
	return m.saveHistory(tx, service, history{h}, baked)
}

func (h history) index(variant string) int {
	return slices.IndexFunc(h.Variants, func(v *statev1.VariantRecord) bool { return v.Variant == variant })
}

// keep cancels whatever is planned for a variant, its retirement and its bar. It adds an unknown one.
func (h history) keep(variant string) *statev1.VariantRecord {
	i := h.index(variant)
	if i < 0 {
		i = len(h.Variants)
		h.Variants = append(h.Variants, nil)
	}
	old := h.Variants[i]
	h.Variants[i] = &statev1.VariantRecord{
		Variant: variant, Outcome: old.GetOutcome(), RolloutId: old.GetRolloutId(), Rolling: old.GetRolling(), Image: old.GetImage(),
		Reconnected: old.GetReconnected(), Gated: old.GetGated(),
	}
	return h.Variants[i]
}

// reset is keep for a new attempt to release the variant.
func (h history) reset(variant string) *statev1.VariantRecord {
	v := h.keep(variant)
	v.Outcome, v.RolloutId, v.Reconnected = noOutcome, "", false
	return v
}

// queue makes a variant wait for an automatic rollout.
func (h history) queue(variant string, now time.Time) {
	v := h.reset(variant)
	v.Stage, v.SeenMs = waiting, units.ToMS(now)
}

// choose is keep for a variant that gets traffic. It supersedes those that still wait, unless
// they are known to be newer.
func (h history) choose(variant string) *statev1.VariantRecord {
	chosen := h.keep(variant)
	for i, v := range h.Variants {
		if v.Stage == waiting && (v.Unordered || i < h.index(variant)) {
			v.Stage, v.Outcome, v.Reason, v.Blocker = retiring, superseded, "superseded by "+variant, ""
			if v.Unordered { // it may be the one that has been serving
				v.StandbyMs = catchUpTime.Milliseconds()
			}
		}
	}
	return chosen
}

// WaitingBefore lists the older waiting variants, which the rollout of a variant supersedes.
func (m *Manager) WaitingBefore(tx store.ReadTx, service, variant string) (older []string, _ error) {
	if m.Records == nil {
		return nil, nil
	}
	h, err := m.Records.VariantHistory(tx, service)
	for _, v := range h.GetVariants() {
		if v.Variant == variant {
			break
		}
		if v.Stage == waiting {
			older = append(older, v.Variant)
		}
	}
	return older, err
}

// serve records the variants that have traffic without a rollout.
func (h history) serve(variants []string) {
	for _, variant := range variants {
		h.keep(variant) // first, so that none supersedes another
	}
	for _, variant := range variants {
		v := h.choose(variant)
		if len(variants) == 1 {
			v.Outcome = promoted
		}
	}
}

// Ending describes the end of a rollout.
type Ending struct {
	WasDeferred  bool                  // it completes a deferred rollback or abort
	Forced       bool                  // an operator has skipped the remaining steps
	GateReplaced bool                  // a user's plugin has taken the place of dona-compare
	FailureLimit float64               // for watching the variant that wins; see verdict.Plan.FailureLimit
	Rates        *statev1.FailureRates // likewise
}

// TrackRollout records that a rollout has started, ended or been reopened. If it is automatic or
// has standby_seconds, its end schedules the retirement of the variant that lost.
func (m *Manager) TrackRollout(tx store.Tx, r *statev1.Rollout, end Ending) error {
	spec, outcome := r.GetSpec(), outcomeOf[r.GetState()]
	var served *statev1.Leftovers
	if m.Records != nil && (outcome == promoted || outcome == superseded) {
		instances, err := m.Records.Instances(tx, spec.GetService(), spec.GetStableVariant())
		if err != nil {
			return err
		}
		served = records.RecordProcesses(instances, tx.Now())
	}
	var usual *statev1.Histogram
	if outcome == promoted && comparegate.Selected(spec) {
		var err error
		usual, err = callcounts.Usual(tx, spec.GetService(), spec.GetCanaryVariant())
		if err != nil {
			return err
		}
	}
	err := m.editVariants(tx, spec.GetService(), func(h history) {
		stable := h.keep(spec.GetStableVariant())
		canary := h.choose(spec.GetCanaryVariant())
		switch {
		case outcome == noOutcome, !comparegate.Selected(spec):
		case outcome == promoted, outcome == superseded:
			h.endTests(outcome == promoted)
		default:
			h.Suspicions = TroubleOfStable(h.VariantHistory, spec) // this also ends the tests
		}
		if outcome == promoted {
			h.GateReplaced = end.GateReplaced && comparegate.Selected(spec)
		}
		stable.Outcome, stable.Served = promoted, served
		canary.Outcome, canary.RolloutId = outcome, r.GetId()
		minCapacity := *cmp.Or(spec.MinCapacityPercent, new(uint32(100)))
		if outcome == rolledBack && end.WasDeferred && r.GetWithdrawnShare() == units.FullShare {
			canary.MinCapacityPercent = minCapacity // stable is only just starting
		}
		if !Retires(spec) {
			return
		}
		if outcome == aborted || outcome == superseded {
			canary.Stage, canary.Reason = retiring, text.Line(r.GetReason())
			canary.Cause = donav1.VariantStatus_CAUSE_OTHER
			if r.GetCause().GetCause() == donav1.RolloutStatus_CAUSE_WITHDRAWN {
				canary.Cause = donav1.VariantStatus_CAUSE_WITHDRAWN
			}
		}
		// After a deferred rollback, the next rollout keeps whichever of the two it requires.
		if outcome == promoted || outcome == superseded && r.GetDeferred() != 0 {
			stable.Stage, stable.Reason = retiring, "replaced by "+canary.Variant
			stable.StandbyMs = units.Seconds(*cmp.Or(spec.StandbySeconds, new(uint32(DefaultStandbySeconds)))).Milliseconds()
			stable.MinCapacityPercent, stable.FailureLimit = minCapacity, end.FailureLimit
			stable.Usual, stable.Rates = usual, end.Rates
			if outcome == superseded { // the canary has been serving in stable's place
				canary.StandbyMs, canary.FailureLimit = stable.StandbyMs, stable.FailureLimit
				canary.Rates = proto.CloneOf(end.Rates)
			}
		}
	})
	switch {
	case err != nil, outcome == noOutcome:
		return err
	case outcome != promoted:
		return records.SettleAppErrors(tx, spec.GetService(), spec.GetStableVariant(), spec.GetCanaryVariant(), false)
	}
	// A return to an earlier version is not compared, and does not make the later one's errors old.
	err = records.SettleAppErrors(tx, spec.GetService(), spec.GetCanaryVariant(), spec.GetStableVariant(), comparegate.Selected(spec))
	if err != nil {
		return err
	}
	if err := m.startBake(tx, r, end.Forced); err != nil {
		return err
	}
	if err := m.barAfterPromotion(tx, r, end.Forced); err != nil {
		return err
	}
	if err := m.startRecording(tx, r); err != nil {
		return err
	}
	return m.startWatch(tx, r, end.Forced)
}

// Retires reports whether a rollout retires the variant that it replaces, or its canary after an abort.
func Retires(spec *donav1.StartRolloutRequest) bool {
	return spec.GetAuto() || spec.StandbySeconds != nil
}

// Queue makes a variant wait for an automatic rollout.
func (m *Manager) Queue(tx store.Tx, service, variant string) error {
	return m.editVariants(tx, service, func(h history) { h.queue(variant, tx.Now()) })
}

// Block records why the rollout of a waiting variant cannot start.
func (m *Manager) Block(tx store.Tx, service, variant, reason string) error {
	return m.editVariants(tx, service, func(h history) {
		if i := h.index(variant); i >= 0 && h.Variants[i].Stage == waiting {
			h.Variants[i].Blocker = text.Line(reason)
		}
	})
}

// Serve records the variants that an operator's weights give traffic to. They also end a bake, and
// the standby time of the variants that it kept.
func (m *Manager) Serve(tx store.Tx, service string, variants []string) error {
	return m.editVariants(tx, service, func(h history) {
		h.serve(variants)
		h.BakeRollback = nil
		if h.Suspicions != nil {
			h.endTests(false)
		}
		if h.Bake != nil {
			h.Bake = nil
			h.endStandbys()
		}
	})
}

// HaveServed reports whether shares move traffic only to variants that have had all of it.
func (m *Manager) HaveServed(tx store.ReadTx, service string, shares []*donav1.VariantShare) (bool, error) {
	l, err := m.loadLineup(tx, service)
	if err != nil {
		return false, err
	}
	untested := func(s *donav1.VariantShare) bool {
		return s.GetBasisPoints() > 0 && l.record(s.GetVariant()).GetOutcome() != promoted
	}
	return len(shares) > 0 && !slices.ContainsFunc(shares, untested), nil
}

// Expect records that the caller will release a variant itself, as a deployment does. The
// variant is no longer retired or due to be, and does not start an automatic rollout.
func (m *Manager) Expect(tx store.Tx, service, variant string) error {
	return m.editVariants(tx, service, func(h history) {
		h.reset(variant)
		if h.Suspicions != nil { // another build may start under the name of a standby
			h.endTests(true)
		}
	})
}

// RetiredByAbort reports whether an abort, and no quarantine, keeps a variant from being released.
func (m *Manager) RetiredByAbort(tx store.ReadTx, service, variant string) (bool, error) {
	if m.Records == nil {
		return false, nil
	}
	quarantine, err := m.Service.Quarantined(tx, service)
	if err != nil {
		return false, err
	}
	for _, q := range quarantine.GetVariants() {
		if q.GetVariant() == variant {
			return false, nil
		}
	}
	h, err := m.Records.VariantHistory(tx, service)
	return slices.ContainsFunc(h.GetVariants(), func(v *statev1.VariantRecord) bool {
		stops := v.Stage == retiring || v.Stage == retired
		return v.Variant == variant && v.Outcome == aborted && stops
	}), err
}

// RetryAfterLift queues a variant for another automatic rollout, unless a newer one has been
// promoted or still may be.
func (m *Manager) RetryAfterLift(tx store.Tx, service, variant string) error {
	if m.Records == nil {
		return nil
	}
	template, err := m.Records.RolloutTemplate(tx, service)
	if err != nil && !errors.Is(err, store.ErrDamaged) {
		return err
	}
	return m.editVariants(tx, service, func(h history) {
		v := h.keep(variant)
		newer := slices.ContainsFunc(h.Variants[h.index(variant)+1:], func(v *statev1.VariantRecord) bool { return v.Outcome == noOutcome || v.Outcome == promoted })
		// Without a recorded rollout, the variant's age is unknown.
		if template.GetAuto() && !newer && v.RolloutId != "" {
			h.queue(variant, tx.Now())
		}
	})
}
