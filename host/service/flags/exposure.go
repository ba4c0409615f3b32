package flags

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/service/reports"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	exposureSeconds = 60   // how far back the window of the status looks
	maxTallies      = 64   // of one flag, those of the newest versions
	maxShown        = 1000 // rows of one status, the largest

	lastUsePrecision = time.Minute    // saves a write per flag and report
	typeErrorMemory  = 24 * time.Hour // the count restarts after this long without one
)

func exposureIndex(service string) string { return "exp/" + service }

// ExposureKey names the record of a flag's exposure counts.
func ExposureKey(service, flag string) string { return "exp/" + service + "/" + flag }

// AddExposures adds the exposures of the last minute, the time of use, type errors and unit counts to
// the records of the evaluated flags. Unknown flags are skipped, so there are no more records than flags.
func AddExposures(tx store.Tx, service string, stats *reports.Stats, wall time.Time) error {
	counts, uses := stats.Exposures, stats.Uses
	oldest := wall.Unix() - exposureSeconds
	byFlag := map[string][]reports.Exposure{}
	for s := range counts {
		if s.Second > oldest {
			byFlag[s.Flag] = append(byFlag[s.Flag], s)
		}
	}
	flags, err := existingFlags(tx, service, slices.Sorted(maps.Keys(uses)))
	if err != nil {
		return err
	}
	for _, flag := range flags {
		key := ExposureKey(service, flag)
		var w statev1.ExposureWindow
		if _, err := stored.LoadDerived(tx, key, &w); err != nil {
			return err
		}
		unitsMatter := addUnits(&w, stats.Units[flag], wall)
		hasCounts := len(byFlag[flag]) > 0 || uses[flag] > 0 || unitsMatter
		if !hasCounts && wall.Sub(time.UnixMilli(w.UsedMs)) < lastUsePrecision {
			continue
		}
		w.UsedMs = max(w.UsedMs, wall.UnixMilli())
		if n := uses[flag]; n > 0 {
			w.TypeErrors, w.TypeErrorMs = recentTypeErrors(&w, wall)+n, wall.UnixMilli()
		}
		newest := wall.Unix()
		for _, s := range byFlag[flag] {
			addAt(tally(&w, s.Evaluation), s.Second, counts[s])
			newest = max(newest, s.Second)
		}
		trim(&w, oldest)
		if err := tx.IndexPut(exposureIndex(service), flag, uint64(newest)); err != nil {
			return err
		}
		if err := store.Save(tx, key, &w); err != nil {
			return err
		}
	}
	return nil
}

// existingFlags filters flags. It reads a flag's own record, which can be large, only if
// the flag has no exposure record yet.
func existingFlags(tx store.ReadTx, service string, flags []string) (existing []string, err error) {
	for _, key := range []func(service, flag string) string{ExposureKey, Key} {
		var keys, missing []string
		for _, flag := range flags {
			keys = append(keys, key(service, flag))
		}
		records, err := tx.GetMany(keys...)
		if err != nil {
			return nil, err
		}
		for i, rec := range records {
			if rec.Exists() {
				existing = append(existing, flags[i])
			} else {
				missing = append(missing, flags[i])
			}
		}
		flags = missing
	}
	return existing, nil
}

func recentTypeErrors(w *statev1.ExposureWindow, wall time.Time) uint64 {
	if wall.Sub(time.UnixMilli(w.TypeErrorMs)) > typeErrorMemory {
		return 0
	}
	return w.TypeErrors
}

// Details describes flags, without their definitions. wall is the host's wall clock.
func Details(tx store.ReadTx, flags []*statev1.FlagState, wall time.Time) ([]*donav1.FlagDetail, error) {
	keys, details := make([]string, len(flags)), make([]*donav1.FlagDetail, len(flags))
	for i, f := range flags {
		keys[i] = ExposureKey(f.Rule.Service, f.Rule.Flag)
	}
	if _, err := tx.GetMany(keys...); err != nil {
		return nil, err
	}
	for i, f := range flags {
		var w statev1.ExposureWindow
		if _, err := stored.LoadDerived(tx, keys[i], &w); err != nil {
			return nil, err
		}
		details[i] = &donav1.FlagDetail{
			Flag: f.Rule.Flag, Version: f.Rule.Version, Info: f.Info, ChangedUnixMs: f.ChangedMs,
			LastUsedUnixMs: w.UsedMs, TypeErrors: recentTypeErrors(&w, wall), LastTypeErrorUnixMs: w.TypeErrorMs,
		}
		if callers := callersWithoutUnit(&w, wall); len(callers) > 0 {
			needed, err := needsUnit(tx, f.Rule)
			if err != nil {
				return nil, err
			}
			if needed {
				details[i].CallersWithoutUnit = callers
			}
		}
	}
	return details, nil
}

func evaluationOf(flag string, t *statev1.ExposureTally) reports.Evaluation {
	return reports.Evaluation{Flag: flag, Variant: t.Variant, Reason: t.Reason, Version: t.ConfigVersion}
}

// tally returns the row of an evaluation, and adds it if it is missing.
func tally(w *statev1.ExposureWindow, s reports.Evaluation) *statev1.ExposureTally {
	at, found := slices.BinarySearchFunc(w.Tallies, s, func(t *statev1.ExposureTally, s reports.Evaluation) int {
		return evaluationOf(s.Flag, t).Compare(s)
	})
	if !found {
		w.Tallies = slices.Insert(w.Tallies, at, &statev1.ExposureTally{Variant: s.Variant, Reason: s.Reason, ConfigVersion: s.Version})
	}
	return w.Tallies[at]
}

func addAt(t *statev1.ExposureTally, second int64, n uint64) {
	at, found := slices.BinarySearch(t.Seconds, second)
	if !found {
		t.Seconds, t.Counts = slices.Insert(t.Seconds, at, second), slices.Insert(t.Counts, at, 0)
	}
	t.Counts[at] += n
}

// trim drops what is past, and of more rows than may be kept those of the oldest
// versions.
func trim(w *statev1.ExposureWindow, oldest int64) {
	for _, t := range w.Tallies {
		past, _ := slices.BinarySearch(t.Seconds, oldest+1)
		t.Seconds, t.Counts = t.Seconds[past:], t.Counts[past:]
	}
	w.Tallies = slices.DeleteFunc(w.Tallies, func(t *statev1.ExposureTally) bool { return len(t.Seconds) == 0 })
	if len(w.Tallies) <= maxTallies {
		return
	}
	inOrder := func(a, b *statev1.ExposureTally) int {
		return evaluationOf("", a).Compare(evaluationOf("", b))
	}
	slices.SortFunc(w.Tallies, func(a, b *statev1.ExposureTally) int {
		return cmp.Or(cmp.Compare(b.ConfigVersion, a.ConfigVersion), inOrder(a, b))
	})
	w.Tallies = w.Tallies[:maxTallies]
	slices.SortFunc(w.Tallies, inOrder)
}

// forgetExposures drops what was counted of a flag that goes.
func forgetExposures(tx store.Tx, service, flag string) error {
	if err := tx.IndexDelete(exposureIndex(service), flag); err != nil {
		return err
	}
	return tx.Delete(ExposureKey(service, flag))
}

// Exposures sums up the last minute of every flag of a service, sorted by flag,
// variant, reason and version; the 1,000 largest rows. wall is the host's wall
// clock.
func Exposures(tx store.ReadTx, service string, wall time.Time) ([]*donav1.ExposureCount, error) {
	oldest := wall.Unix() - exposureSeconds
	flags, err := tx.Scan(exposureIndex(service), uint64(max(oldest, 0))+1, store.MaxScore, 0)
	if err != nil || len(flags) == 0 {
		return nil, err
	}
	if err := store.Fetch(tx, flags, func(flag string) string { return ExposureKey(service, flag) }); err != nil {
		return nil, err
	}
	sums := map[reports.Evaluation]uint64{}
	for _, f := range flags {
		var w statev1.ExposureWindow
		_, err := store.Load(tx, ExposureKey(service, f.Member), &w)
		if errors.Is(err, store.ErrDamaged) {
			continue // a minute's counts of one flag
		}
		if err != nil {
			return nil, err
		}
		for _, t := range w.Tallies {
			for i, second := range t.Seconds {
				if second > oldest {
					sums[evaluationOf(f.Member, t)] += t.Counts[i]
				}
			}
		}
	}
	rows, _ := reports.MostFrequent(sums, maxShown)
	out := make([]*donav1.ExposureCount, 0, len(rows))
	for _, s := range rows {
		out = append(out, &donav1.ExposureCount{Flag: s.Flag, Variant: s.Variant, Reason: s.Reason, ConfigVersion: s.Version, Count: sums[s]})
	}
	return out, nil
}
