package callcounts

import (
	"cmp"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// The two results of pairing.divide are counted like the calls of further services, until the rollout
// ends. No service can have these names.
func alikeName(service string) string      { return service + "/@alike" }
func uncomparedName(service string) string { return service + "/@uncompared" }

// hasAlike reports whether the running rollout has divided any calls.
func hasAlike(tx store.ReadTx, service string) (bool, error) {
	record, err := tx.Get(countsKey(alikeName(service)))
	return record.Exists(), err
}

// addAlike counts the calls that the rollout can compare, and returns them, or nil if that is all calls.
// It begins when callers prefer their region or a variant runs inside a boundary, and continues if that
// changes, because the totals stay skewed.
func (b *Batch) addAlike(tx store.Tx, r *statev1.Rollout, all *statev1.StepCounts) (*Batch, error) {
	if b.placement == nil {
		return nil, nil
	}
	canary, stable := r.GetSpec().GetCanaryVariant(), r.GetSpec().GetStableVariant()
	begun, err := hasAlike(tx, b.Service)
	skewed := begun || b.placement.Local || b.placement.inBoundary(canary, stable)
	if err != nil || !skewed {
		return nil, err
	}
	alike, uncompared := *b, *b
	alike.Service, uncompared.Service = alikeName(b.Service), uncomparedName(b.Service)
	paired, unpaired := b.placement.pair(canary, stable).divide(b.Calls, b.Abandoned)
	alike.Calls, uncompared.Calls = counted(paired), counted(unpaired)
	counts, err := LoadCounts(tx, alike.Service, r)
	if err != nil {
		return nil, err
	}
	counts.WarmupEndUnixMs = all.WarmupEndUnixMs
	if !begun {
		err = store.Save(tx, countsKey(alike.Service), counts)
	}
	uncompared.Calls = slices.DeleteFunc(uncompared.Calls, func(call *donav1.CallOutcome) bool {
		return !ofRollout(call, r) || warmsUp(r, all, b.Received) || inWarmup(all, call, b.Received)
	})
	err = cmp.Or(err, alike.addToStep(tx, r, counts), alike.addToWindows(tx), uncompared.addToWindows(tx))
	alike.Service, alike.Calls = b.Service, paired
	return &alike, err
}

// LoadAlike completes the evidence of a rollout while regions are defined.
func LoadAlike(tx store.ReadTx, service string, r *statev1.Rollout, t *verdict.Traffic, wall time.Time) error {
	if begun, err := hasAlike(tx, service); err != nil || !begun {
		return err
	}
	counts, err := LoadCounts(tx, alikeName(service), r)
	if err != nil {
		return err
	}
	alike, alikeErr := LoadTraffic(tx, alikeName(service), r, counts, wall)
	alike.CanaryOpen, alike.StableOpen, alike.WorkingRoutes = t.CanaryOpen, t.StableOpen, t.WorkingRoutes
	t.Alike = &alike
	t.Uncompared, err = LoadWindow(tx, uncomparedName(service), r.GetSpec().GetCanaryVariant())
	return cmp.Or(alikeErr, err)
}

// DeleteAlike deletes the divided calls of a rollout that has ended.
func DeleteAlike(tx store.Tx, service string) error {
	if begun, err := hasAlike(tx, service); err != nil || !begun {
		return err
	}
	return cmp.Or(tx.Delete(countsKey(alikeName(service))), DeleteWindows(tx, alikeName(service)), DeleteWindows(tx, uncomparedName(service)))
}
