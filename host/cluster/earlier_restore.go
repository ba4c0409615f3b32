package cluster

import (
	"cmp"
	"errors"
	"time"

	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// ownRestoreKey repeats the time in restoredKey. Releases that keep no copy of the rules do not
// write it.
const ownRestoreKey = adoptedPrefix + "restored-with-rules"

func saveRestore(tx store.Tx, unconfirmed bool) error {
	record := &statev1.Restored{SinceMs: tx.Now().UnixMilli(), Unconfirmed: unconfirmed}
	return cmp.Or(store.Save(tx, restoredKey, record), store.Save(tx, ownRestoreKey, record))
}

// RestoredByEarlierRelease returns the time of the latest restore or adoption, if a release that
// keeps no copy of the rules recorded it. It is zero otherwise, until an adoption is released, and
// if a record is corrupt.
func (n *Node) RestoredByEarlierRelease(tx store.ReadTx) (time.Time, error) {
	var latest, own statev1.Restored
	var adopted statev1.Adopted
	_, latestErr := store.Load(tx, restoredKey, &latest)
	_, ownErr := store.Load(tx, ownRestoreKey, &own)
	_, adoptedErr := store.Load(tx, adoptedKey, &adopted)
	err := cmp.Or(latestErr, ownErr, adoptedErr)
	if errors.Is(err, store.ErrDamaged) {
		return time.Time{}, nil
	}
	adoption := n.store.Info().Adoption
	held := adopted.Held || adoption != nil && adoption.Generation > adopted.Generation
	if err != nil || held || latest.SinceMs <= own.SinceMs {
		return time.Time{}, err
	}
	return time.UnixMilli(latest.SinceMs), nil
}
