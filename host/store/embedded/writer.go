package embedded

import (
	"bytes"
	"fmt"
	"slices"

	"go.etcd.io/bbolt"

	"github.com/dodona-project/dodona/host/store"
)

// writer puts the difference of two states into a transaction of bbolt.
type writer struct {
	tx       *bbolt.Tx
	head     head
	from, to *state
	heads    map[string]logHead
	bytes    int64 // upper bound of what the file may grow by

	logs *bbolt.Bucket // if there is something to write
}

func (w *writer) all(changed *dirty) error {
	if err := w.records(); err != nil {
		return err
	}
	if err := w.members(); err != nil {
		return err
	}
	if len(changed.logs) > 0 {
		w.logs = w.tx.Bucket(bucketLogs)
		w.logs.FillPercent = 0.9 // logs only grow at their ends
	}
	for log := range changed.logs {
		if err := w.log(log); err != nil {
			return err
		}
	}
	return nil
}

// recordChange is a record's two versions; nil means that it does not exist.
type recordChange struct {
	key      []byte
	old, now *store.Record
}

func (w *writer) records() error {
	var changes []recordChange
	sameVersion := func(a, b *store.Record) bool { return a.Version == b.Version }
	w.from.records.diff(w.to.records, sameVersion, func(key string, old, now *store.Record) {
		changes = append(changes, recordChange{[]byte(key), old, now})
	})
	if len(changes) == 0 {
		return nil
	}
	// In key order, consecutive writes use the same pages.
	slices.SortFunc(changes, func(a, b recordChange) int { return bytes.Compare(a.key, b.key) })
	bucket := w.tx.Bucket(bucketRecords)
	for _, c := range changes {
		if err := w.record(bucket, c); err != nil {
			return err
		}
	}
	return nil
}

func (w *writer) record(bucket *bbolt.Bucket, c recordChange) error {
	if c.old != nil {
		w.gone(kindRecord, recordSum(c.key, *c.old))
	}
	if c.now == nil {
		return bucket.Delete(c.key)
	}
	value, sum := sealRecord(c.key, *c.now)
	return w.putSealed(bucket, kindRecord, c.key, value, sum)
}

// changedMembers returns the index keys to delete and to put, each in order.
func (w *writer) changedMembers() (removed, added [][]byte) {
	scores := func(x *index) hashMap[uint64] {
		if x == nil {
			return hashMap[uint64]{}
		}
		return x.scores
	}
	sameIndex := func(a, b *index) bool { return a.scores == b.scores }
	sameScore := func(a, b *uint64) bool { return *a == *b }
	w.from.indexes.diff(w.to.indexes, sameIndex, func(name string, oldIndex, newIndex *index) {
		before := scores(oldIndex)
		before.diff(scores(newIndex), sameScore, func(member string, old, now *uint64) {
			if old != nil {
				removed = append(removed, indexKey(name, *old, member))
			}
			if now != nil {
				added = append(added, indexKey(name, *now, member))
			}
		})
	})
	slices.SortFunc(removed, bytes.Compare)
	slices.SortFunc(added, bytes.Compare)
	return removed, added
}

func (w *writer) members() error {
	removed, added := w.changedMembers()
	if len(removed)+len(added) == 0 {
		return nil
	}
	bucket := w.tx.Bucket(bucketIndexes)
	for _, key := range removed {
		w.gone(kindIndex, checksum(kindIndex, key, nil))
		if err := bucket.Delete(key); err != nil {
			return err
		}
	}
	for _, key := range added {
		if err := w.put(bucket, kindIndex, key, nil); err != nil {
			return err
		}
	}
	return nil
}

func (w *writer) log(log string) error {
	w.bytes += 4 * treeDepth * pageSize // both ends of the log and their neighbours
	old, _ := w.from.logs.get(log)
	now, _ := w.to.logs.get(log)
	for seq := max(old.last, now.trimmed) + 1; seq <= now.last; seq++ {
		payload, _ := w.to.tail.get(logKey{log, seq})
		if err := w.put(w.logs, kindLog, logEntryKey(log, seq), payload); err != nil {
			return err
		}
	}
	if now.last > old.last {
		w.heads[log] = logHead{last: now.last}
	}
	for seq := old.trimmed + 1; seq <= min(now.trimmed, old.last); seq++ {
		if err := w.trim(log, seq); err != nil {
			return err
		}
	}
	return nil
}

func (w *writer) trim(log string, seq uint64) error {
	key := logEntryKey(log, seq)
	_, sum, err := unseal(kindLog, key, w.logs.Get(key))
	if err != nil {
		return fmt.Errorf("store: log %s: trim entry %d: %w", log, seq, err)
	}
	w.gone(kindLog, sum)
	return w.logs.Delete(key)
}

func (w *writer) put(b *bbolt.Bucket, kind byte, key, rest []byte) error {
	value, sum := seal(kind, key, rest)
	return w.putSealed(b, kind, key, value, sum)
}

func (w *writer) putSealed(b *bbolt.Bucket, kind byte, key, value []byte, sum uint32) error {
	w.head.digest += share(kind, sum)
	w.head.entries++
	if size := int64(len(key) + len(value)); kind == kindLog {
		w.bytes += 4 * (size + elementSize) // consecutive entries share pages
	} else {
		w.bytes += size + (1+treeDepth)*pageSize
	}
	return b.Put(key, value)
}

func (w *writer) gone(kind byte, sum uint32) {
	w.head.digest -= share(kind, sum)
	w.head.entries--
}
