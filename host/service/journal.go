package service

import (
	"encoding/binary"
	"hash/crc32"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/dodona-project/dodona/host/store"
)

// A large service has a journal of its latest changes, so that a reader with an earlier
// version rereads only those endpoints.
//
// The record is a list of entries, oldest first, followed by their CRC-32. An entry is
// the head version that the change replaced (a varint) and the length-prefixed endpoint
// ID, which is empty for any other change. The journal is valid only if it was written
// together with the current head, so a host that does not maintain it invalidates it.
const (
	largeService = 32        // endpoints; a smaller service is cheaper to reread
	largeBytes   = 256 << 10 // of its snapshot, such as one with a long list of IDs
	maxJournal   = 4 << 10
)

func isLarge(endpoints, bytes int) bool { return endpoints >= largeService || bytes >= largeBytes }

func journalKey(service string) string { return "svc/" + service + "/journal" }

// journalChange records a change that replaces the given head version and leaves the
// service with so many endpoints and bytes.
func journalChange(tx store.Tx, service string, replaced uint64, endpoints, bytes int, c change) error {
	switch {
	case !c.recount && !isLarge(endpoints, bytes) && !isLarge(endpoints-c.endpoints, bytes-c.bytes):
		return nil
	case c.recount || !isLarge(endpoints, bytes) || c.endpoints != 0 && c.endpoint == "":
		return tx.Delete(journalKey(service))
	}
	entries, err := readJournal(tx, service, replaced)
	if err != nil {
		return err
	}
	for len(entries) > maxJournal {
		_, _, entries = nextJournalEntry(entries)
	}
	entries = protowire.AppendString(protowire.AppendVarint(slices.Clone(entries), replaced), c.endpoint)
	return tx.Put(journalKey(service), binary.BigEndian.AppendUint32(entries, crc32.ChecksumIEEE(entries)))
}

// readJournal returns the entries that lead up to a head version, if they are intact.
func readJournal(tx store.ReadTx, service string, head uint64) ([]byte, error) {
	rec, err := tx.Get(journalKey(service))
	end := len(rec.Value) - crc32.Size
	if err != nil || rec.Version != head || end < 0 || binary.BigEndian.Uint32(rec.Value[end:]) != crc32.ChecksumIEEE(rec.Value[:end]) {
		return nil, err
	}
	return rec.Value[:end], nil
}

func nextJournalEntry(entries []byte) (replaced uint64, endpoint, rest []byte) {
	replaced, n := protowire.ConsumeVarint(entries)
	if n < 0 {
		return 0, nil, nil
	}
	endpoint, m := protowire.ConsumeBytes(entries[n:])
	if m < 0 {
		return 0, nil, nil
	}
	return replaced, endpoint, entries[n+m:]
}

// changeSet is the difference between two versions of a service.
type changeSet struct {
	known     bool     // if false, anything may have changed
	endpoints []string // sorted
	other     bool     // flags or settings may have changed too
}

// changesSince compares an earlier version with the current head version.
func changesSince(tx store.ReadTx, service string, since, head uint64) (changeSet, error) {
	if since == 0 || since >= head {
		return changeSet{known: since != 0 && since == head}, nil
	}
	var set changeSet
	entries, err := readJournal(tx, service, head)
	for len(entries) > 0 {
		replaced, endpoint, rest := nextJournalEntry(entries)
		entries = rest
		switch set.known = set.known || replaced == since; {
		case !set.known:
		case len(endpoint) == 0:
			set.other = true
		default:
			set.endpoints = append(set.endpoints, string(endpoint))
		}
	}
	slices.Sort(set.endpoints)
	set.endpoints = slices.Compact(set.endpoints)
	return set, err
}
