package session

import (
	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Heard returns the IDs whose clients are known to be alive: they have an open stream, and have
// renewed their lease in time, after this host's start and after the store's last failover. Other
// leases may be kept only because removals are frozen, or may have been restored by a failover.
func (r *Registry) Heard(tx store.ReadTx, scope string, ids []string) (heard []string, err error) {
	keys := make([]string, len(ids))
	for i, id := range ids {
		keys[i] = name{r.name, scope, id}.key()
	}
	if _, err := tx.GetMany(keys...); err != nil {
		return nil, err
	}
	firstFresh := max(r.store.Info().First, r.startRevision.Load()+1)
	for i, id := range ids {
		lease := new(statev1.Lease)
		version, err := store.Load(tx, keys[i], lease)
		if err != nil {
			return nil, err
		}
		// Every write that is not a registration or a heartbeat detaches the lease.
		renewed := version >= firstFresh && !lease.Detached
		if renewed && r.deadline(lease) > tx.Now().UnixMilli() {
			heard = append(heard, id)
		}
	}
	return heard, nil
}
