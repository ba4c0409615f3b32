package variants

import (
	"cmp"
	"slices"

	"github.com/dodona-project/dodona/host/cluster"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// lineup is the role of each of a service's variants, read in one transaction.
type lineup struct {
	history
	service    string
	template   *donav1.StartRolloutRequest
	weights    *statev1.Weights
	quarantine *statev1.Quarantine
	crashes    *statev1.Crashes
	rollout    *statev1.Rollout // the latest; empty if there is none
	present    []string         // variants with a healthy endpoint
	eligible   map[string]int   // their endpoints that residency allows
	serving    []string         // variants with weight
	restore    cluster.Restore
}

func (m *Manager) loadLineup(tx store.ReadTx, service string) (*lineup, error) {
	if m.Records == nil {
		return nil, refusal.New(refusal.Precondition, "this host does not track variants")
	}
	l := &lineup{service: service, rollout: &statev1.Rollout{}, eligible: map[string]int{}}
	var errs [9]error // continuing after a cache miss lets a remote store batch the reads
	l.VariantHistory, errs[0] = m.Records.VariantHistory(tx, service)
	l.template, errs[1] = m.Records.RolloutTemplate(tx, service)
	l.weights, _, errs[2] = m.Service.Weights(tx, service)
	l.quarantine, errs[3] = m.Service.Quarantined(tx, service)
	l.crashes, errs[4] = m.Records.Crashes(tx, service)
	_, errs[5] = store.Load(tx, records.Key(service), l.rollout)
	l.present, errs[6] = m.Records.Variants(tx, service)
	for _, variant := range l.present {
		n, err := m.Service.LegalEndpoints(tx, service, variant)
		l.eligible[variant], errs[7] = n, cmp.Or(errs[7], err)
	}
	if m.LastRestore != nil {
		l.restore, errs[8] = m.LastRestore(tx)
	}
	l.serving = WithTraffic(l.weights.GetWeights())
	return l, cmp.Or(errs[:]...)
}

// record returns nil for a variant that is not in the history.
func (l *lineup) record(variant string) *statev1.VariantRecord {
	if i := l.index(variant); i >= 0 {
		return l.Variants[i]
	}
	return nil
}

// quarantined returns nil for a variant that is not quarantined.
func (l *lineup) quarantined(variant string) *statev1.QuarantinedVariant {
	for _, q := range l.quarantine.GetVariants() {
		if q.Variant == variant {
			return q
		}
	}
	return nil
}

func (l *lineup) rollingOut() bool { return records.Live(l.rollout) }

// servesAlone reports whether a variant has all traffic, and no rollout is in progress.
func (l *lineup) servesAlone(variant string) bool {
	return !l.rollingOut() && slices.Equal(l.serving, []string{variant})
}

// promotionStands reports whether the weights are those of the latest rollout's promotion.
func (l *lineup) promotionStands() bool {
	return records.Promoted(l.rollout) && l.weights.GetRolloutId() == l.rollout.GetId()
}

// standbyWeight returns the weight of the variant that the latest promotion replaced, or nil.
func (l *lineup) standbyWeight() *donav1.VariantWeight {
	if w := l.weights.GetWeights(); l.promotionStands() && len(w) > 1 {
		return w[1]
	}
	return nil
}

// mayBeReinstated reports whether a variant's rollback or abort is still being verified.
func (l *lineup) mayBeReinstated(variant string) bool {
	afterBake := l.BakeRollback.GetRejected() == variant && l.BakeRollback.GetAlarm() == ""
	return afterBake || l.keptAfterCheckRollback(variant) || records.AwaitingVerification(l.rollout).GetSpec().GetCanaryVariant() == variant
}

// onStandby reports whether a variant served until it was replaced, and is not retired yet.
func (l *lineup) onStandby(variant string) bool {
	v, w := l.record(variant), l.standbyWeight()
	if v != nil && v.Outcome != promoted || l.quarantined(variant) != nil {
		return false
	}
	return v.GetStage() == retiring || w.GetVariant() == variant && w.GetStandby()
}

// failure returns why a waiting variant's endpoint is not healthy yet or, if none is
// starting, its latest crash. Both are nil if it has had no such problem.
func (l *lineup) failure(v *statev1.VariantRecord) (starting, crash *statev1.Crash) {
	latest := func(log []*statev1.Crash, sinceMS int64) (found *statev1.Crash) {
		for _, c := range log {
			if c.Variant == v.Variant && c.AtMs >= sinceMS {
				found = c
			}
		}
		return found
	}
	if starting = latest(l.crashes.GetStarting(), 0); starting != nil {
		return starting, nil
	}
	return nil, latest(l.crashes.GetCrashes(), v.SeenMs)
}

// withRequests lists the variants with weight. Without weights, every healthy endpoint serves.
func (l *lineup) withRequests() []string {
	if len(l.serving) > 0 {
		return l.serving
	}
	return slices.DeleteFunc(slices.Clone(l.present), func(variant string) bool { return l.quarantined(variant) != nil })
}

// unconfirmed reports whether the records may be outdated. A rollout that started after a
// backup was restored brings its service up to date.
func (l *lineup) unconfirmed() bool {
	return l.restore.Held || l.restore.Unconfirmed && !units.FromMS(l.rollout.GetCreatedMs()).After(l.restore.Since)
}
