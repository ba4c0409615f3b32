package service

import (
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
	"github.com/dodona-project/dodona/sdk/dona/digest"
)

// item is a decoded endpoint or flag. Versions of a service share unchanged items.
type item[M proto.Message] struct {
	id      string
	version uint64 // of its record
	message M
	hash    [digest.Size]byte

	state *statev1.FlagState // flags only; its Rule is message

	// Endpoints only.
	ejected   bool // by a probe, so it is not listed
	starting  bool // not healthy yet, so it is not listed either
	misplaced bool // its address lies only in other regions' networks, so it is not used at all
	tcp       bool
	replica   bool
	hasTests  bool
	exposed   string                          // where its application is reachable without mTLS
	cause     donav1.LastResortEndpoint_Cause // set if it can serve only as a last resort
}

// itemReader updates a sorted list of endpoints or flags from the store.
type itemReader[M proto.Message] struct {
	index  string
	key    func(id string) string
	decode func(key string, rec store.Record, into *item[M]) (keep bool, err error)
	hash   func(M) [digest.Size]byte // optional

	decoded int      // bytes
	damage  []string // corrupt records, which keep their previous value
}

// read returns the current list. If the changes are known it reads only those records.
func (r *itemReader[M]) read(tx store.ReadTx, before []*item[M], changes changeSet) (items []*item[M], err error) {
	ids := changes.endpoints
	if !changes.known {
		if ids, err = indexMembers(tx, r.index); err != nil {
			return nil, err
		}
	}
	keys := make([]string, len(ids))
	for i, id := range ids {
		keys[i] = r.key(id)
	}
	records, err := tx.GetMany(keys...)
	if err != nil {
		return nil, err
	}
	items = make([]*item[M], 0, max(len(ids), len(before)+len(changes.endpoints)))
	for i, id := range ids {
		var previous *item[M]
		for ; len(before) > 0 && before[0].id <= id; before = before[1:] {
			if before[0].id == id {
				previous = before[0]
			} else if changes.known {
				items = append(items, before[0])
			}
		}
		if next := r.update(previous, id, keys[i], records[i]); next != nil {
			items = append(items, next)
		}
	}
	if changes.known {
		items = append(items, before...)
	}
	return items, nil
}

// update returns a record's item, or nil if it is not to be listed.
func (r *itemReader[M]) update(previous *item[M], id, key string, rec store.Record) *item[M] {
	if !rec.Exists() {
		return nil
	}
	if previous != nil && previous.version == rec.Version {
		return previous
	}
	next := &item[M]{id: id, version: rec.Version}
	keep, err := r.decode(key, rec, next)
	if err != nil {
		r.damage = append(r.damage, err.Error())
		return previous
	}
	if !keep {
		return nil
	}
	r.decoded += len(rec.Value)
	if r.hash != nil {
		next.hash = r.hash(next.message)
	}
	return next
}

// indexMembers lists an index without scores, sorted.
func indexMembers(tx store.ReadTx, index string) ([]string, error) {
	entries, err := tx.Scan(index, 0, 0, 0)
	members := make([]string, len(entries))
	for i, e := range entries {
		members[i] = e.Member
	}
	return members, err
}
