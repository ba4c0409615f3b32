package audit

import (
	"context"
	"slices"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/sdk/attest"
)

// entrySize is the size of an entry with its evidence.
func entrySize(line []byte) uint64 {
	size := uint64(len(line))
	for _, ref := range attest.EvidenceOf(line) {
		size += ref.Bytes
	}
	return size
}

// evidenceNames returns the sorted, distinct hashes that entries refer to.
func evidenceNames(lines [][]byte) (names []string) {
	for _, line := range lines {
		for _, ref := range attest.EvidenceOf(line) {
			names = append(names, ref.SHA256)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func blobKeys(chain string, names []string) []string {
	keys := make([]string, len(names))
	for i, name := range names {
		keys[i] = blobKey(chain, name)
	}
	return keys
}

// storedEvidence returns those of the named items that are in the store and intact.
func storedEvidence(ctx context.Context, st store.Store, chain string, names []string) (map[string][]byte, error) {
	found := map[string][]byte{}
	for some := range slices.Chunk(names, 64) {
		var records []store.Record
		if err := st.View(ctx, func(tx store.ReadTx) (err error) {
			records, err = tx.GetMany(blobKeys(chain, some)...)
			return err
		}); err != nil {
			return nil, err
		}
		for i, record := range records {
			var blob statev1.EvidenceBlob
			if store.Parse(some[i], record, &blob) == nil && attest.EvidenceName(blob.Data) == some[i] {
				found[some[i]] = blob.Data
			}
		}
	}
	return found, nil
}

// evidenceUse records the last entry that refers to each item. Entries with identical
// evidence share one record, which must stay until all of them are archived.
type evidenceUse struct {
	revision uint64 // a record written later belongs to a later entry
	lastSeq  map[string]uint64
}

func (l *Log) evidenceUse(ctx context.Context, st store.Store, chain string, from uint64) (*evidenceUse, error) {
	use := &evidenceUse{lastSeq: map[string]uint64{}}
	var head uint64
	if err := st.View(ctx, func(tx store.ReadTx) (err error) {
		use.revision = tx.Revision()
		head, _, err = l.Head(tx, chain)
		return err
	}); err != nil {
		return nil, err
	}
	return use, l.eachStored(ctx, st, chain, from, head, func(line store.LogEntry) error {
		for _, ref := range attest.EvidenceOf(line.Payload) {
			use.lastSeq[ref.SHA256] = line.Seq
		}
		return nil
	})
}

// release deletes the named items unless an entry after through refers to them.
func (u *evidenceUse) release(tx store.Tx, chain string, names []string, through uint64) error {
	keys := blobKeys(chain, names)
	records, err := tx.GetMany(keys...)
	for i := 0; err == nil && i < len(records); i++ {
		if records[i].Version <= u.revision && u.lastSeq[names[i]] <= through {
			err = tx.Delete(keys[i])
		}
	}
	return err
}
