package connections

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	// plaintextCallerTTL is long enough to show a job that runs once a day.
	plaintextCallerTTL = 25 * time.Hour
	// plaintextResolution limits how often heartbeats that name the same callers are written.
	plaintextResolution = time.Minute
	maxPlaintextCallers = 256
	// plaintextCallerActive is how long an address keeps its place in a full list.
	plaintextCallerActive = 10 * time.Minute
)

// PlaintextCallersKey names the record of the addresses that have called without mTLS.
func PlaintextCallersKey(service string) string { return "svc/" + service + "/plaintext" }

// NotePlaintextCallers records the addresses that an endpoint has served without mTLS.
func NotePlaintextCallers(tx store.Tx, service string, addresses []string) error {
	if len(addresses) == 0 {
		return nil
	}
	record, err := loadPlaintextCallers(tx, service)
	if err != nil {
		return err
	}
	now, changed := tx.Now().UnixMilli(), false
	outdated := func(ms int64) bool { return now-ms >= plaintextResolution.Milliseconds() }
	for _, address := range addresses {
		seen, known := record.SeenMs[address]
		if known || makeRoom(record, now) {
			record.SeenMs[address] = now
			changed = changed || outdated(seen)
		} else if outdated(record.FullMs) {
			record.FullMs, changed = now, true
		}
	}
	if !changed {
		return nil
	}
	return store.Save(tx, PlaintextCallersKey(service), record)
}

// makeRoom reports whether the list can take another address, and may drop the oldest for that.
func makeRoom(record *statev1.PlaintextCallers, nowMS int64) bool {
	if len(record.SeenMs) < maxPlaintextCallers {
		return true
	}
	oldest := slices.MinFunc(slices.Collect(maps.Keys(record.SeenMs)), func(a, b string) int { return cmp.Compare(record.SeenMs[a], record.SeenMs[b]) })
	if nowMS-record.SeenMs[oldest] < plaintextCallerActive.Milliseconds() {
		return false
	}
	delete(record.SeenMs, oldest)
	record.FullMs = nowMS
	return true
}

// loadPlaintextCallers omits what has expired.
func loadPlaintextCallers(tx store.ReadTx, service string) (*statev1.PlaintextCallers, error) {
	record := &statev1.PlaintextCallers{}
	_, err := stored.LoadDerived(tx, PlaintextCallersKey(service), record)
	if record.SeenMs == nil {
		record.SeenMs = map[string]int64{}
	}
	cutoff := tx.Now().Add(-plaintextCallerTTL).UnixMilli()
	maps.DeleteFunc(record.SeenMs, func(_ string, ms int64) bool { return ms < cutoff })
	if record.FullMs < cutoff {
		record.FullMs = 0
	}
	return record, err
}

// AddPlaintextCallers lists them in a status.
func AddPlaintextCallers(tx store.ReadTx, service string, status *donav1.ConnectionStatus) error {
	record, err := loadPlaintextCallers(tx, service)
	for address, ms := range record.SeenMs {
		status.PlaintextCallers = append(status.PlaintextCallers, &donav1.PlaintextCaller{Address: address, LastSeenUnixMs: ms})
	}
	slices.SortFunc(status.PlaintextCallers, func(a, b *donav1.PlaintextCaller) int {
		return cmp.Or(cmp.Compare(b.LastSeenUnixMs, a.LastSeenUnixMs), cmp.Compare(a.Address, b.Address))
	})
	status.MorePlaintextCallers = record.FullMs != 0
	return err
}
