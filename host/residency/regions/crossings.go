package regions

import (
	"cmp"
	"time"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// The latest crossing of each service is in the store, so that every host raises its alarm, also
// after a restart.
const (
	// CrossingPrefix begins the keys of those records.
	CrossingPrefix = crossingIndex + "/"
	crossingIndex  = "alarm/crossing"
	crossingKept   = time.Hour
)

// RememberCrossing describes calls to a service that have left their boundary without an exception.
func RememberCrossing(tx store.Tx, service, text string) error {
	if err := tx.IndexPut(crossingIndex, service, uint64(tx.Now().UnixMilli())); err != nil {
		return err
	}
	return store.Save(tx, CrossingPrefix+service, &statev1.RecentCrossing{Text: text})
}

// RecentCrossings describes the crossings that were counted in the last hour, for up to limit services.
func RecentCrossings(tx store.ReadTx, limit int) (texts []string, err error) {
	entries, err := tx.Scan(crossingIndex, crossingsExpiredMS(tx)+1, store.MaxScore, limit)
	if err != nil {
		return nil, err
	}
	if err := store.Fetch(tx, entries, func(service string) string { return CrossingPrefix + service }); err != nil {
		return nil, err
	}
	for _, e := range entries {
		var crossing statev1.RecentCrossing
		if err := corruption.LoadOrEmpty(tx, CrossingPrefix+e.Member, &crossing); err != nil {
			return nil, err
		}
		texts = append(texts, cmp.Or(crossing.Text, "a call to "+e.Member+" left its boundary without an exception"))
	}
	return texts, nil
}

// RecentCrossing describes a service's latest crossing until [ForgetCrossings] deletes it, or is empty.
func RecentCrossing(tx store.ReadTx, service string) (string, error) {
	var crossing statev1.RecentCrossing
	err := corruption.LoadOrEmpty(tx, CrossingPrefix+service, &crossing)
	return crossing.Text, err
}

// ForgetCrossings deletes up to limit records that are no longer recent.
func ForgetCrossings(tx store.Tx, limit int) error {
	expired, err := tx.Scan(crossingIndex, 0, crossingsExpiredMS(tx), limit)
	for i := 0; err == nil && i < len(expired); i++ {
		err = store.PurgeMember(tx, crossingIndex, CrossingPrefix, expired[i].Member)
	}
	return err
}

func crossingsExpiredMS(tx store.ReadTx) uint64 {
	return uint64(max(tx.Now().Add(-crossingKept).UnixMilli(), 1))
}
