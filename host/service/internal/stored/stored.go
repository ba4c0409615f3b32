// Package stored reads the records of services and flags, and recognizes corrupt ones.
//
// A corrupt record affects only itself. It can be overwritten or deleted, a derived record is
// rebuilt, and a snapshot is built around a corrupt flag or endpoint.
package stored

import (
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Parse reads a record of one of the state's messages. Bytes that parse and lack what
// the message is about are as damaged as those that do not.
func Parse(key string, value []byte, m proto.Message) error {
	err := errUnparsed // the parser's own words help nobody
	if store.Parse(key, store.Record{Value: value}, m) == nil {
		err = whole(m)
	}
	if err != nil {
		return fmt.Errorf("%w: %s: %w", store.ErrDamaged, key, err)
	}
	return nil
}

var errUnparsed = errors.New("it cannot be parsed")

// ErrLacking is wrapped by the error for a record that parses but lacks a required field.
var ErrLacking = errors.New("a required field is missing")

func whole(m proto.Message) error {
	switch s := m.(type) {
	case *statev1.EndpointState:
		if s.Endpoint.GetId() == "" {
			return ErrLacking
		}
	case *statev1.FlagState:
		if s.Rule.GetFlag() == "" {
			return ErrLacking
		}
	case *statev1.FlagChangeRecord:
		if s.Action == "" {
			return ErrLacking
		}
	case *statev1.ServiceHead: // it would be taken for a service that is long gone
		if s.Service == "" {
			return ErrLacking
		}
	case *statev1.Policy: // without it every region would be allowed
		if s.Policy == nil {
			return ErrLacking
		}
	case *statev1.SharedState: // without it everyone might watch
		if s.Shared == nil {
			return ErrLacking
		}
	case *statev1.Connections: // without it plaintext would be accepted, and a database balanced
		if s.Service == "" {
			return ErrLacking
		}
	case *statev1.IngressState:
		if s.Ingress.GetService() == "" {
			return ErrLacking
		}
	}
	return nil
}

// Load reads a record that may lack what it is about: version 0 when there is none, and an
// [store.ErrDamaged] when it does not hold.
func Load(tx store.ReadTx, key string, m proto.Message) (version uint64, err error) {
	rec, err := tx.Get(key)
	if err != nil || !rec.Exists() {
		return 0, err
	}
	if err := Parse(key, rec.Value, m); err != nil {
		return 0, err
	}
	return rec.Version, nil
}

// LoadOld reads what is about to be written anew or deleted. m is empty when it is
// damaged, or not there; its version says which.
func LoadOld(tx store.ReadTx, key string, m proto.Message) (version uint64, damaged bool, err error) {
	version, err = Load(tx, key, m)
	if errors.Is(err, store.ErrDamaged) {
		proto.Reset(m)
		rec, err := tx.Get(key)
		return rec.Version, true, err
	}
	return version, false, err
}

// LoadDerived reads what is made of other records; a damaged one is as good as none.
func LoadDerived(tx store.ReadTx, key string, m proto.Message) (version uint64, err error) {
	version, _, err = LoadOld(tx, key, m)
	return version, err
}
