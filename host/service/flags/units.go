package flags

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/service/reports"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A percentage selects no request that has no unit. Anonymous visitors and health checks have none,
// so a caller is reported only if almost all of its requests lack one.
const (
	unitSlot       = 5 * time.Minute
	maxUnitCallers = 16 // of one flag, those that reported last

	minUnitEvidence = 10 // evaluations
	withoutPerWith  = 19 // 95%

	// At night, health checks may be the only requests. So a caller that has had units within
	// unitMemory is reported only for more evaluations than a monitor causes.
	unitMemory       = 24 * time.Hour
	minAfterHadUnits = 1000

	// More evaluations with a unit than this in one slot are not worth a write of their own.
	enoughWithUnit = 100
)

func unitSlotAt(wall time.Time) int64 { return wall.Unix() / int64(unitSlot.Seconds()) }

// addUnits adds the counts of callers to a flag's record, and reports whether they require a write.
func addUnits(w *statev1.ExposureWindow, byCaller map[string]reports.UnitCounts, wall time.Time) (write bool) {
	slot := unitSlotAt(wall)
	for _, caller := range slices.Sorted(maps.Keys(byCaller)) {
		at := slices.IndexFunc(w.Units, func(u *statev1.CallerUnits) bool { return u.Caller == caller })
		if at < 0 {
			at = len(w.Units)
			w.Units = append(w.Units, &statev1.CallerUnits{Caller: caller})
		}
		u, counts := w.Units[at], byCaller[caller]
		advance(u, slot)
		settled := u.WithUnit >= enoughWithUnit && u.WithoutUnit+u.PreviousWithoutUnit == 0
		write = write || !settled || counts.Without > 0
		u.WithUnit += counts.With
		u.WithoutUnit += counts.Without
		if u.WithUnit >= minUnitEvidence && !mostlyWithoutUnit(u) {
			u.HadUnitsSlot = u.Slot
		}
	}
	if len(w.Units) > maxUnitCallers {
		slices.SortStableFunc(w.Units, func(a, b *statev1.CallerUnits) int { return cmp.Compare(b.Slot, a.Slot) })
		w.Units = w.Units[:maxUnitCallers]
	}
	return write
}

// advance makes slot the newest one of u, unless a host whose clock is ahead has begun a later one.
func advance(u *statev1.CallerUnits, slot int64) {
	switch slot - u.Slot {
	case 0, -1:
		return
	case 1:
		u.PreviousWithUnit, u.PreviousWithoutUnit = u.WithUnit, u.WithoutUnit
	default:
		u.PreviousWithUnit, u.PreviousWithoutUnit = 0, 0
	}
	u.Slot, u.WithUnit, u.WithoutUnit = slot, 0, 0
}

func mostlyWithoutUnit(u *statev1.CallerUnits) bool {
	return u.WithoutUnit+u.PreviousWithoutUnit >= withoutPerWith*(u.WithUnit+u.PreviousWithUnit)
}

// callersWithoutUnit returns, in order, the callers whose requests lack a unit. It advances the slots of w.
func callersWithoutUnit(w *statev1.ExposureWindow, wall time.Time) (callers []string) {
	slot := unitSlotAt(wall)
	for _, u := range w.Units {
		advance(u, slot)
		required := uint64(minUnitEvidence)
		if slot-u.HadUnitsSlot < int64(unitMemory/unitSlot) {
			required = minAfterHadUnits
		}
		if u.WithoutUnit+u.PreviousWithoutUnit >= required && mostlyWithoutUnit(u) {
			callers = append(callers, u.Caller)
		}
	}
	slices.Sort(callers)
	return callers
}

// needsUnit is [flagrule.NeedsUnit] with the stored flags and segments.
func needsUnit(tx store.ReadTx, f *donav1.FlagRule) (bool, error) {
	if !slices.ContainsFunc(flagrule.AllConditions(f), func(c *donav1.Condition) bool { return flagrule.Reference(c) != "" }) {
		return flagrule.NeedsUnit([]*donav1.FlagRule{f})[f.Flag], nil
	}
	states, err := States(tx, f.Service)
	rules := make([]*donav1.FlagRule, len(states))
	for i, state := range states {
		rules[i] = state.Rule
	}
	return flagrule.NeedsUnit(rules)[f.Flag], err
}

// UnitWarnings describes the percentages of a snapshot that apply to almost none of a caller's
// requests, because those have no unit. wall is the host's wall clock.
func UnitWarnings(tx store.ReadTx, config *donav1.ConfigSnapshot, wall time.Time) ([]string, error) {
	var keys []string
	var details []*donav1.FlagDetail
	needed := flagrule.NeedsUnit(config.Flags)
	for _, f := range config.Flags {
		if needed[f.Flag] && !flagrule.IsSegment(f) {
			keys = append(keys, ExposureKey(config.Service, f.Flag))
			details = append(details, &donav1.FlagDetail{Flag: f.Flag})
		}
	}
	if len(keys) == 0 {
		return nil, nil
	}
	if _, err := tx.GetMany(keys...); err != nil {
		return nil, err
	}
	for i, key := range keys {
		var w statev1.ExposureWindow
		if _, err := stored.LoadDerived(tx, key, &w); err != nil {
			return nil, err
		}
		details[i].CallersWithoutUnit = callersWithoutUnit(&w, wall)
	}
	return flagrule.UnitWarnings(details), nil
}
