package embedded

import (
	"cmp"
	"maps"
	"strings"

	"github.com/dodona-project/dodona/host/store"
)

// state is all that the store holds at one revision. It never changes: a commit
// makes the next one, which shares with it what stays.
type state struct {
	revision uint64
	records  hashMap[store.Record]
	indexes  hashMap[index]
	logs     tree[string, logHead] // where each log ends
	tail     tree[logKey, []byte]  // log entries that are not on disk yet
}

// index holds the members of one index, by name and in scan order.
type index struct {
	scores  hashMap[uint64]
	ordered tree[store.Entry, struct{}]
}

var emptyIndex = index{ordered: newTree[store.Entry, struct{}](store.CompareEntries)}

type scoreKey struct {
	index  string
	score  uint64
	member string
}

type logKey struct {
	log string
	seq uint64
}

// logHead says where a log ends, up to where its entries are on disk, and up to
// where they were trimmed.
type logHead struct{ last, stored, trimmed uint64 }

func newState() *state {
	return &state{
		logs: newTree[string, logHead](strings.Compare),
		tail: newTree[logKey, []byte](func(a, b logKey) int {
			return cmp.Or(strings.Compare(a.log, b.log), cmp.Compare(a.seq, b.seq))
		}),
	}
}

// apply returns the state after txs, each at its own revision, and notes in d
// what has changed.
func (s *state) apply(txs []store.TxWrites, d *dirty) *state {
	next := *s
	e := newEdit()
	for _, tx := range txs {
		next.revision++
		for _, w := range tx.Records {
			if old, _ := next.records.get(w.Key); old.Version <= d.since {
				d.changes++
			}
			if w.Delete {
				next.records.delete(e, w.Key)
			} else {
				next.records.put(e, w.Key, store.Record{Value: w.Value, Version: next.revision})
			}
		}
		for _, w := range tx.Indexes {
			if next.index(e, w) {
				d.changes++
			}
		}
		for _, a := range tx.Appends {
			head, _ := next.logs.get(a.Log)
			head.last = a.Seq
			next.logs.put(e, a.Log, head)
			next.tail.put(e, logKey{a.Log, a.Seq}, a.Payload)
			d.logs[a.Log] = struct{}{}
		}
		for _, t := range tx.Trims {
			head, _ := next.logs.get(t.Log)
			if t.Through <= head.trimmed {
				continue
			}
			for seq := max(head.trimmed, head.stored) + 1; seq <= t.Through; seq++ {
				next.tail.delete(e, logKey{t.Log, seq})
			}
			head.trimmed = t.Through
			next.logs.put(e, t.Log, head)
			d.logs[t.Log] = struct{}{}
		}
	}
	return &next
}

// index applies a write and reports whether it changed anything.
func (s *state) index(e edit, w store.IndexWrite) bool {
	x, ok := s.indexes.get(w.Index)
	if !ok {
		x = emptyIndex
	}
	old, had := x.scores.get(w.Member)
	if w.Delete && !had || !w.Delete && had && old == w.Score {
		return false
	}
	if had {
		x.ordered.delete(e, store.Entry{Member: w.Member, Score: old})
	}
	if w.Delete {
		x.scores.delete(e, w.Member)
	} else {
		x.scores.put(e, w.Member, w.Score)
		x.ordered.put(e, store.Entry{Member: w.Member, Score: w.Score}, struct{}{})
	}
	if x.ordered.empty() {
		s.indexes.delete(e, w.Index)
	} else {
		s.indexes.put(e, w.Index, x)
	}
	return true
}

// stored returns the same content, knowing that the entries of these logs up to
// heads are on disk.
func (s *state) stored(heads map[string]logHead) *state {
	if len(heads) == 0 {
		return s
	}
	next := *s
	e := newEdit()
	for log, at := range heads {
		head, ok := next.logs.get(log)
		if !ok {
			continue
		}
		for seq := head.stored + 1; seq <= at.last; seq++ {
			next.tail.delete(e, logKey{log, seq})
		}
		head.stored = at.last
		next.logs.put(e, log, head)
	}
	return &next
}

// withoutTail returns the state without log entries in memory.
func (s *state) withoutTail() *state {
	next := *s
	next.tail.clear()
	return &next
}

func (s *state) scan(index string, from, to uint64, limit int) []store.Entry {
	var found []store.Entry
	x, _ := s.indexes.get(index)
	if last, ok := x.ordered.last(); ok && from == 0 && last.Score <= to {
		found = make([]store.Entry, 0, min(x.ordered.len(), limit))
	}
	x.ordered.ascend(store.Entry{Score: from}, func(entry store.Entry, _ struct{}) bool {
		if entry.Score > to || len(found) == limit {
			return false
		}
		found = append(found, entry)
		return true
	})
	return found
}

// unstored returns the entries of log that are only in memory.
func (s *state) unstored(log string, from uint64, limit int) []store.LogEntry {
	var found []store.LogEntry
	s.tail.ascend(logKey{log, from}, func(k logKey, payload []byte) bool {
		if k.log != log || len(found) == limit {
			return false
		}
		found = append(found, store.LogEntry{Seq: k.seq, Payload: payload})
		return true
	})
	return found
}

// dirty summarizes the writes since the last flush began. The flush finds the changed
// records and members by comparing states.
type dirty struct {
	since   uint64 // revision of that flush
	changes int    // to records and members; overwriting a changed record does not count
	logs    map[string]struct{}
}

func newDirty(since uint64) *dirty { return &dirty{since: since, logs: map[string]struct{}{}} }

func (d *dirty) len() int { return d.changes + len(d.logs) }

// add puts back what a flush could not write.
func (d *dirty) add(o *dirty) {
	d.changes += o.changes
	maps.Copy(d.logs, o.logs)
}
