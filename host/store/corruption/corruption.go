// Package corruption lets the host continue past a corrupt record that it can rebuild or omit.
// Other errors of the store are still returned.
package corruption

import (
	"errors"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/store"
)

// LoadOrEmpty is store.Load, except that it resets m and returns nil if the record is corrupt.
func LoadOrEmpty(tx store.ReadTx, key string, m proto.Message) error {
	_, err := store.Load(tx, key, m)
	if errors.Is(err, store.ErrDamaged) {
		proto.Reset(m)
		return nil
	}
	return err
}

// Ignore returns nil if err reports a corrupt record, and otherwise err.
func Ignore(err error) error {
	if errors.Is(err, store.ErrDamaged) {
		return nil
	}
	return err
}
