package records

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/evidence/uncaught"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// This file stores the uncaught errors that a service's instances have printed, and finds
// those that are new in a version.

const (
	maxVariants = 8
	// maxProcesses is how many processes an error's count includes: those that printed it most.
	maxProcesses = 16
	// A version inherits the errors that earlier ones printed within inheritTime, because a rare
	// error may not occur in every version.
	inheritTime  = 30 * 24 * time.Hour
	maxInherited = 4 * uncaught.MaxKinds
)

// AppErrorsKey is the key of a service's record.
func AppErrorsKey(service string) string { return "svc/" + service + "/errors" }

// A AppErrors has the errors of a service's variants.
type AppErrors struct{ stored *statev1.ServiceErrors }

// LoadAppErrors returns an empty record if it is missing or corrupt. Instances repeat their reports.
func LoadAppErrors(tx store.ReadTx, service string) (AppErrors, error) {
	r := AppErrors{&statev1.ServiceErrors{}}
	return r, LoadOptional(tx, AppErrorsKey(service), r.stored)
}

// editAppErrors saves a record if it has changed.
func editAppErrors(tx store.Tx, service string, change func(AppErrors)) error {
	r, err := LoadAppErrors(tx, service)
	if err != nil {
		return err
	}
	before := proto.CloneOf(r.stored)
	change(r)
	switch {
	case proto.Equal(before, r.stored):
		return nil
	case len(r.stored.Variants) == 0:
		return tx.Delete(AppErrorsKey(service))
	}
	return store.Save(tx, AppErrorsKey(service), r.stored)
}

// ClearAppErrors deletes a service's record, if it has one.
func ClearAppErrors(tx store.Tx, service string) error {
	return editAppErrors(tx, service, func(r AppErrors) { r.stored.Variants = nil })
}

func (r AppErrors) find(variant string) *statev1.VariantErrors {
	for _, v := range r.stored.Variants {
		if v.Variant == variant {
			return v
		}
	}
	return nil
}

// add makes room by forgetting the oldest replaced variant, or else the oldest one.
func (r AppErrors) add(variant string) *statev1.VariantErrors {
	all := r.stored.Variants
	if len(all) >= maxVariants {
		at := max(0, slices.IndexFunc(all, (*statev1.VariantErrors).GetReplaced))
		all = slices.Delete(all, at, at+1)
	}
	v := &statev1.VariantErrors{Variant: variant}
	r.stored.Variants = append(all, v)
	return v
}

// ReportAppErrors records the counts of one process, and ignores the invalid ones. Repeating a report changes
// nothing. isFirst means that the process has just started.
func ReportAppErrors(tx store.Tx, service, variant string, counts *donav1.ErrorCounts, isFirst bool) error {
	return editAppErrors(tx, service, func(r AppErrors) {
		v := r.find(variant)
		if v == nil {
			v = r.add(variant)
		}
		if isFirst && v.Replaced {
			v.Errors, v.Replaced = nil, false
		}
		for _, e := range counts.Errors[:min(len(counts.Errors), uncaught.MaxKinds)] {
			if uncaught.IsValid(e) {
				addCount(v, e, counts.ProcessId, tx.Now())
			}
		}
		slices.SortStableFunc(v.Errors, func(a, b *statev1.StoredError) int { return cmp.Compare(b.LatestUnix, a.LatestUnix) })
		v.Errors = v.Errors[:min(len(v.Errors), uncaught.MaxKinds)]
	})
}

func addCount(v *statev1.VariantErrors, e *donav1.UncaughtError, process uint64, now time.Time) {
	at := slices.IndexFunc(v.Errors, func(old *statev1.StoredError) bool { return old.Error.GetId() == e.Id })
	if at < 0 {
		at = len(v.Errors)
		v.Errors = append(v.Errors, &statev1.StoredError{Error: &donav1.UncaughtError{Id: e.Id, Type: e.Type, Place: e.Place}})
	}
	stored := v.Errors[at]
	stored.ByProcess = withHighest(stored.ByProcess, map[uint64]uint32{process: e.Count}, maxProcesses)
	var sum uint64
	for _, n := range stored.ByProcess {
		sum += uint64(n)
	}
	if total := uint32(min(sum, math.MaxUint32)); total > stored.Error.Count {
		stored.Error.Count, stored.LatestUnix = total, now.Unix()
	}
}

// withHighest merges two maps, and keeps only the highest values.
func withHighest[K, V cmp.Ordered](a, b map[K]V, limit int) map[K]V {
	merged := map[K]V{}
	maps.Copy(merged, a)
	for key, value := range b {
		merged[key] = max(merged[key], value)
	}
	keys := slices.SortedFunc(maps.Keys(merged), func(x, y K) int { return cmp.Or(cmp.Compare(merged[y], merged[x]), cmp.Compare(x, y)) })
	for _, key := range keys[min(len(keys), limit):] {
		delete(merged, key)
	}
	return merged
}

// SettleAppErrors records which variant has lost a rollout. With inherits, its errors are also old for
// the winner's successors.
func SettleAppErrors(tx store.Tx, service, winner, loser string, inherits bool) error {
	return editAppErrors(tx, service, func(r AppErrors) {
		next, previous := r.find(winner), r.find(loser)
		if next != nil {
			next.Replaced = false
		}
		if previous == nil {
			return
		}
		previous.Replaced = true
		if next == nil || !inherits {
			return
		}
		next.Inherited = withHighest(previous.Inherited, latestTimes(previous), maxInherited)
		oldest := tx.Now().Add(-inheritTime).Unix()
		maps.DeleteFunc(next.Inherited, func(_ string, latest int64) bool { return latest < oldest })
	})
}

// latestTimes accepts nil.
func latestTimes(v *statev1.VariantErrors) map[string]int64 {
	times := map[string]int64{}
	for _, e := range v.GetErrors() {
		times[e.Error.GetId()] = e.LatestUnix
	}
	return times
}

// IsRead reports whether a variant's output is read.
func (r AppErrors) IsRead(variant string) bool { return r.find(variant) != nil }

// HasErrors reports whether any variant has printed an error.
func (r AppErrors) HasErrors() bool {
	return slices.ContainsFunc(r.stored.Variants, func(v *statev1.VariantErrors) bool { return len(v.Errors) > 0 })
}

// New returns the errors that a variant has printed and the earlier ones have not, apart from those
// that are accepted. The most frequent comes first. There are none unless the output of the first
// earlier variant is read too.
func (r AppErrors) New(variant string, earlier, accepted []string) []*statev1.StoredError {
	v := r.find(variant)
	if v == nil || !r.IsRead(earlier[0]) || slices.Contains(accepted, uncaught.Symptom) {
		return nil
	}
	known := map[string]int64{}
	maps.Copy(known, v.Inherited)
	for _, name := range earlier {
		maps.Copy(known, latestTimes(r.find(name)))
		maps.Copy(known, r.find(name).GetInherited())
	}
	found := slices.DeleteFunc(slices.Clone(v.Errors), func(e *statev1.StoredError) bool {
		_, isOld := known[e.Error.GetId()]
		return isOld || slices.Contains(accepted, uncaught.Difference(e.Error))
	})
	slices.SortFunc(found, func(a, b *statev1.StoredError) int {
		return cmp.Or(cmp.Compare(b.Error.GetCount(), a.Error.GetCount()), cmp.Compare(a.Error.GetId(), b.Error.GetId()))
	})
	return found
}
