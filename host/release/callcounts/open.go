package callcounts

import (
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	openReportTTL = 10 * time.Second
	// maxOpenEntries bounds the record. The least recent reporters are dropped first.
	maxOpenEntries = 2048
)

// OpenKey is the key of a service's calls in flight.
func OpenKey(service string) string { return "svc/" + service + "/open" }

func loadOpen(tx store.ReadTx, service string) ([]*statev1.OpenReport, error) {
	var open statev1.OpenReports
	err := records.LoadOptional(tx, OpenKey(service), &open)
	oldest := units.ToMS(tx.Now().Add(-openReportTTL))
	return slices.DeleteFunc(open.Reports, func(r *statev1.OpenReport) bool { return r.GetReceivedMs() < oldest }), err
}

// SetOpen replaces one reporter's calls in flight to the variants of a running rollout.
func SetOpen(tx store.Tx, service string, r *statev1.Rollout, reporter string, calls []*donav1.OpenCalls, wall time.Time) error {
	reports, err := loadOpen(tx, service)
	if err != nil {
		return err
	}
	own := &statev1.OpenReport{Reporter: reporter, ReceivedMs: units.ToMS(tx.Now())}
	spec, toCanary := r.GetSpec(), false
	for _, call := range calls {
		variant := call.GetVariant()
		inRollout := variant == spec.GetCanaryVariant() || variant == spec.GetStableVariant()
		if inRollout && call.GetCount() > 0 {
			own.Calls = append(own.Calls, &donav1.OpenCalls{Variant: variant, Count: call.GetCount(), Streaming: call.GetStreaming(), WaitingMs: call.GetWaitingMs()})
			toCanary = toCanary || variant == spec.GetCanaryVariant()
		}
	}
	if toCanary && spec.GetWarmupSeconds() > 0 {
		counts, err := LoadCounts(tx, service, r)
		if err == nil && startWarmup(counts, spec, wall) {
			err = store.Save(tx, countsKey(service), counts)
		}
		if err != nil {
			return err
		}
	}
	var kept statev1.OpenReports
	entries := len(own.Calls)
	if entries > 0 {
		kept.Reports = append(kept.Reports, own)
	}
	for _, other := range reports {
		if other.GetReporter() != reporter && entries < maxOpenEntries {
			kept.Reports = append(kept.Reports, other)
			entries += len(other.GetCalls())
		}
	}
	if len(kept.Reports) == 0 {
		return tx.Delete(OpenKey(service))
	}
	return store.Save(tx, OpenKey(service), &kept)
}
