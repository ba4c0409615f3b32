package callcounts

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/release/callstats"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	// WindowSeconds is the length of the rolling window, which has one bucket per second.
	WindowSeconds = 60
	// otherVariant has the calls of the variants beyond limits.StatsVariants.
	otherVariant = "other"
)

// WindowKey is the key of a variant's rolling window.
func WindowKey(service, variant string) string { return "win/" + service + "/" + variant }

func windowIndex(service string) string { return "win/" + service }

// LoadWindow returns an empty window for a variant without calls.
func LoadWindow(tx store.ReadTx, service, variant string) (*statev1.Window, error) {
	w := &statev1.Window{}
	return w, records.LoadOptional(tx, WindowKey(service, variant), w)
}

// DeleteWindows deletes all windows of a service.
func DeleteWindows(tx store.Tx, service string) error {
	_, err := store.PurgeIndex(tx, windowIndex(service), WindowKey(service, ""), 0)
	return err
}

func (b *Batch) addToWindows(tx store.Tx) error {
	oldest := b.Received.Unix() - WindowSeconds
	byVariant := map[string][]*donav1.CallOutcome{}
	for _, call := range b.Calls {
		if call.GetUnixMs()/1000 > oldest {
			byVariant[call.GetVariant()] = append(byVariant[call.GetVariant()], call)
		}
	}
	const notCounted = -1
	free := notCounted
	var rest []*donav1.CallOutcome // of variants without a window of their own
	for _, variant := range slices.Sorted(maps.Keys(byVariant)) {
		var w statev1.Window
		version, err := store.Load(tx, WindowKey(b.Service, variant), &w)
		if err == nil && version == 0 && free == notCounted {
			free, err = freeWindows(tx, b.Service, oldest)
		}
		switch {
		case err != nil:
			return err
		case version == 0 && free == 0:
			rest = append(rest, byVariant[variant]...)
			continue
		case version == 0:
			free--
		}
		if err := b.addToWindow(tx, variant, &w, byVariant[variant]); err != nil {
			return err
		}
	}
	if len(rest) == 0 {
		return nil
	}
	var w statev1.Window
	if _, err := store.Load(tx, WindowKey(b.Service, otherVariant), &w); err != nil {
		return err
	}
	return b.addToWindow(tx, otherVariant, &w, rest)
}

// addToWindow adds at least one call to a variant's window, and saves it.
func (b *Batch) addToWindow(tx store.Tx, variant string, w *statev1.Window, calls []*donav1.CallOutcome) error {
	expire(w, b.Received.Unix()-WindowSeconds)
	for _, call := range calls {
		bucket := bucketAt(w, call.GetUnixMs()/1000)
		b.count(bucket, call)
		b.countSymptom(bucket, call)
	}
	b.observe(w, calls)
	newest := w.Buckets[len(w.Buckets)-1].GetSecond()
	if err := tx.IndexPut(windowIndex(b.Service), variant, uint64(newest)); err != nil {
		return err
	}
	return store.Save(tx, WindowKey(b.Service, variant), w)
}

// freeWindows deletes the windows without recent calls, and returns how many more a service may have.
func freeWindows(tx store.Tx, service string, oldest int64) (int, error) {
	index := windowIndex(service)
	expired, err := tx.Scan(index, 0, uint64(max(oldest, 0)), 0)
	if err != nil {
		return 0, err
	}
	for _, e := range expired {
		if err := tx.IndexDelete(index, e.Member); err != nil {
			return 0, err
		}
		if err := tx.Delete(WindowKey(service, e.Member)); err != nil {
			return 0, err
		}
	}
	used, err := tx.Scan(index, 0, store.MaxScore, 0)
	return max(0, limits.StatsVariants-len(used)), err
}

func bucketAt(w *statev1.Window, second int64) *statev1.Histogram {
	at, found := slices.BinarySearchFunc(w.Buckets, second, func(b *statev1.Bucket, s int64) int { return cmp.Compare(b.GetSecond(), s) })
	if !found {
		w.Buckets = slices.Insert(w.Buckets, at, &statev1.Bucket{Second: second})
	}
	if w.Buckets[at].Calls == nil {
		w.Buckets[at].Calls = &statev1.Histogram{}
	}
	return w.Buckets[at].Calls
}

// Stats summarizes the last minute of each variant that had calls in it, sorted by variant.
func Stats(tx store.ReadTx, service string, wall time.Time) ([]*donav1.VariantStats, error) {
	oldest := wall.Unix() - WindowSeconds
	members, err := tx.Scan(windowIndex(service), uint64(max(oldest, 0))+1, store.MaxScore, 0)
	if err != nil || len(members) == 0 {
		return nil, err
	}
	slices.SortFunc(members, func(a, b store.Entry) int { return cmp.Compare(a.Member, b.Member) })
	if err := store.Fetch(tx, members, func(variant string) string { return WindowKey(service, variant) }); err != nil {
		return nil, err
	}
	var stats []*donav1.VariantStats
	for _, m := range members {
		var w statev1.Window
		if _, err := store.Load(tx, WindowKey(service, m.Member), &w); err != nil {
			return nil, err
		}
		sum := callstats.SumAfter(&w, oldest)
		if sum.Requests > 0 || len(sum.Abandoned) > 0 {
			stats = append(stats, variantStats(m.Member, sum, WindowSeconds))
		}
	}
	return stats, nil
}

func variantStats(variant string, h *statev1.Histogram, seconds uint32) *donav1.VariantStats {
	return &donav1.VariantStats{
		Variant: variant, Requests: h.Requests, Errors: h.Errors, Abandoned: callstats.Total(h.Abandoned), WindowSeconds: seconds,
		P50Us: callstats.Quantile(h, 0.50), P95Us: callstats.Quantile(h, 0.95), P99Us: callstats.Quantile(h, 0.99), LoadReported: callstats.LoadReported(h),
	}
}
