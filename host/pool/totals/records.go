package totals

import (
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// retention is the age at which a period has left every window.
const retention = 25 * time.Hour

// Records calls visit with each key that the totals may have, and an empty message of its type.
func Records(tx store.ReadTx, visit func(key string, m proto.Message)) error {
	keys := allKeys()
	if _, err := tx.GetMany(keys...); err != nil {
		return err
	}
	for _, key := range keys {
		visit(key, messageFor(key))
	}
	return nil
}

var periodKeys = slices.Concat(hours.keys(), minutes.keys())

func allKeys() []string { return slices.Concat(periodKeys, allShards, []string{cursorsKey}) }

func messageFor(key string) proto.Message {
	switch {
	case key == cursorsKey:
		return new(statev1.TotalsCursors)
	case slices.Contains(periodKeys, key):
		return new(statev1.TotalsPeriod)
	}
	return new(statev1.AvoidedProxies)
}

// Expire deletes expired and corrupt records, so that an idle pool keeps no names. The cursors of
// registered workers stay. With HideNames, it also removes the names from the other records.
func (t *Totals) Expire(ctx context.Context, registered map[string]bool) error {
	var due []string
	err := t.store.View(ctx, func(tx store.ReadTx) error {
		due = nil
		return Records(tx, func(key string, m proto.Message) {
			if changed, _, _ := t.expire(tx, key, m, registered); changed { // Records has read the key
				due = append(due, key)
			}
		})
	})
	if err != nil {
		return err
	}
	for _, key := range due {
		err := t.store.Update(store.WithPriority(ctx, store.Bulk), store.Soft, func(tx store.Tx) error {
			m := messageFor(key)
			changed, empty, err := t.expire(tx, key, m, registered)
			switch {
			case err != nil || !changed:
				return err
			case empty:
				return tx.Delete(key)
			}
			return store.Save(tx, key, m)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// expire loads a record into m, without its expired parts.
func (t *Totals) expire(tx store.ReadTx, key string, m proto.Message, registered map[string]bool) (changed, empty bool, err error) {
	version, err := store.Load(tx, key, m)
	if errors.Is(err, store.ErrDamaged) {
		return true, true, nil
	}
	if err != nil || version == 0 {
		return false, false, err
	}
	now, oldest := tx.Now().UnixMilli(), tx.Now().Add(-retention).UnixMilli()
	switch m := m.(type) {
	case *statev1.TotalsPeriod:
		if m.StartMs < oldest {
			return true, true, nil
		}
		return t.HideNames && hidePeriod(m), false, nil
	case *statev1.AvoidedProxies:
		before := len(m.Entries)
		m.Entries = inEffect(m.Entries, now)
		renamed := t.HideNames && hideAvoided(m)
		return renamed || len(m.Entries) < before, len(m.Entries) == 0, nil
	case *statev1.TotalsCursors:
		before := len(m.Cursors)
		m.Cursors = slices.DeleteFunc(m.Cursors, func(c *statev1.TotalsCursor) bool {
			return c.UsedMs < oldest && !registered[c.WorkerId]
		})
		return len(m.Cursors) < before, len(m.Cursors) == 0, nil
	}
	return false, false, nil
}
