package regions

import (
	"time"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A report names only an endpoint's ID and a snapshot's version, and can arrive after that ID has
// moved to another region. The hosts therefore remember where endpoints were.
const (
	pastIndex  = "past"
	pastPrefix = "past/"
	pastKept   = 7 * 24 * time.Hour // after an endpoint last left or moved, or had a stream open
	maxPast    = 16                 // registrations of one ID
)

// Remember records a registration that has ended.
func Remember(tx store.Tx, service, id string, r *statev1.PastRegistration) error {
	past, err := Past(tx, service, id)
	if err != nil {
		return err
	}
	past = append(past, r)
	if err := KeepPast(tx, service, id); err != nil {
		return err
	}
	return store.Save(tx, pastPrefix+service+"/"+id, &statev1.PastRegistrations{Registrations: past[max(0, len(past)-maxPast):]})
}

// KeepPast renews the time for which an endpoint's earlier registrations are kept.
func KeepPast(tx store.Tx, service, id string) error {
	return tx.IndexPut(pastIndex, service+"/"+id, uint64(tx.Now().UnixMilli()))
}

// Past returns an endpoint's earlier registrations, oldest first. A corrupt record has none.
func Past(tx store.ReadTx, service, id string) ([]*statev1.PastRegistration, error) {
	var past statev1.PastRegistrations
	if _, err := store.Load(tx, pastPrefix+service+"/"+id, &past); err != nil {
		return nil, corruption.Ignore(err)
	}
	return past.Registrations, nil
}

// ForgetPast deletes up to limit records that have been kept for long enough.
func ForgetPast(tx store.Tx, limit int) error {
	expired, err := tx.Scan(pastIndex, 0, uint64(max(tx.Now().Add(-pastKept).UnixMilli(), 0)), limit)
	for i := 0; err == nil && i < len(expired); i++ {
		err = store.PurgeMember(tx, pastIndex, pastPrefix, expired[i].Member)
	}
	return err
}
