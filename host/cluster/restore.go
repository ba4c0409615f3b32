package cluster

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const restoredKey = adoptedPrefix + "restored"

// Restore describes the latest restore or adoption. It is zero if there has been none.
type Restore struct {
	Since       time.Time // store clock
	Unconfirmed bool      // a backup was restored, and not released
	Held        bool      // the store was adopted, and not released
}

// LastRestore reads the latest restore. A corrupt record counts as an unconfirmed one.
func (n *Node) LastRestore(tx store.ReadTx) (Restore, error) {
	record, err := loadRestored(tx)
	r := Restore{Unconfirmed: record.Unconfirmed, Held: n.Monitor.Held()}
	if record.SinceMs != 0 {
		r.Since = time.UnixMilli(record.SinceMs)
	}
	return r, err
}

// LastLoss returns the time of the latest restore or adoption, or zero, and whether that awaits its release.
func LastLoss(tx store.ReadTx) (since time.Time, pending bool, err error) {
	var restored statev1.Restored
	var adopted statev1.Adopted
	_, restoredErr := store.Load(tx, restoredKey, &restored)
	_, adoptedErr := store.Load(tx, adoptedKey, &adopted)
	if err := cmp.Or(restoredErr, adoptedErr); err != nil || restored.SinceMs == 0 {
		return time.Time{}, false, corruption.Ignore(err)
	}
	return time.UnixMilli(restored.SinceMs), restored.Unconfirmed || adopted.Held, nil
}

func loadRestored(tx store.ReadTx) (*statev1.Restored, error) {
	record := new(statev1.Restored)
	_, err := store.Load(tx, restoredKey, record)
	if errors.Is(err, store.ErrDamaged) {
		return &statev1.Restored{SinceMs: tx.Now().UnixMilli(), Unconfirmed: true}, nil
	}
	return record, err
}

// RecordRestore notes that the store's data comes from a backup, until Release, and audits
// the loss of what was written since.
func (n *Node) RecordRestore(ctx context.Context) error {
	return n.store.Update(ctx, store.Hard, func(tx store.Tx) error {
		peers, err := n.Peers(tx) // only one host has the mark of a restore, and it may not start first
		if corruption.Ignore(err) != nil {
			return err
		}
		if err := saveRestore(tx, true); err != nil {
			return err
		}
		detail := map[string]string{"reason": "a backup was restored", "found": "a backup"}
		return n.recordLoss(tx, "host:"+n.o.HostID, detail, len(peers) > 0)
	})
}

// confirmRestore records a release, and reports whether anything was waiting for one. waiting says that
// something other than a restored backup is.
func confirmRestore(tx store.Tx, waiting bool) (bool, error) {
	record, err := loadRestored(tx)
	if err != nil || !record.Unconfirmed && !waiting {
		return false, err
	}
	record.Unconfirmed, record.ReleasedMs = false, tx.Now().UnixMilli()
	return true, store.Save(tx, restoredKey, record)
}
