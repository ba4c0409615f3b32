package callcounts

import (
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// learningTime is how long a service that already has visitors is observed, until its usual pages are known.
const learningTime = 24 * time.Hour

// BakeKey is the key of what a service's calls have shown for its bakes.
func BakeKey(service string) string { return "bake/" + service }

// LoadBake returns an empty record for a service without the bake setting.
func LoadBake(tx store.ReadTx, service string) (*statev1.BakeCalls, error) {
	record := &statev1.BakeCalls{}
	return record, records.LoadOptional(tx, BakeKey(service), record)
}

// SaveBake deletes a record that is no longer required.
func SaveBake(tx store.Tx, service string, record *statev1.BakeCalls) error {
	if !record.Enabled && record.Evidence == nil {
		return tx.Delete(BakeKey(service))
	}
	return store.Save(tx, BakeKey(service), record)
}

// EnableBake starts or stops remembering a service's usual pages, and reports whether that is a change.
func EnableBake(tx store.Tx, service string, enabled bool) (changed bool, err error) {
	record, err := LoadBake(tx, service)
	if err != nil || record.Enabled == enabled {
		return false, err
	}
	windows, err := tx.Scan(windowIndex(service), 0, store.MaxScore, 1)
	if err != nil {
		return false, err
	}
	record.Enabled = enabled
	if len(windows) > 0 {
		record.CompleteUnix = tx.Now().Add(learningTime).Unix()
	}
	return true, SaveBake(tx, service, record)
}

// StartBake replaces the evidence in a record with that of a variant that has had no calls yet.
// r is the rollout that promoted it.
func StartBake(record *statev1.BakeCalls, settings *donav1.BakeSettings, r *statev1.Rollout, wall time.Time) {
	usual := usualPages(record.Used, wall)
	unsampled := r.GetUsual().GetRequests() > 0 && r.GetUsual().GetSampled() == 0
	record.Evidence = &statev1.BakeEvidence{
		Settings: settings, Spec: r.GetSpec(), Usual: usual, Unused: slices.Clone(usual),
		UsualUnknown: unsampled || !record.Enabled || wall.Unix() < record.CompleteUnix,
	}
}

// addToBake records which pages the sampled calls have used, for a service with the bake setting.
func (b *Batch) addToBake(tx store.Tx, record *statev1.BakeCalls) error {
	if !record.Enabled && record.Evidence == nil {
		return nil
	}
	e := record.Evidence
	settings, statuses := e.GetSettings(), StatusesOf(e.GetSpec())
	for _, call := range b.Calls {
		if call.GetSample() == nil {
			continue
		}
		o := b.outcomeOf(call, statuses)
		settled := o.Served() || classify.CoversSample(settings.GetAccepted(), o.Symptom, o.Sample)
		if settled && call.GetVariant() == settings.GetVariant() {
			e.Unused = withoutPage(e.Unused, o)
		}
		if o.Served() {
			record.Used = noteUse(record.Used, o, b.Received)
		}
	}
	return SaveBake(tx, b.Service, record)
}
