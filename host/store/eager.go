package store

import "context"

// A cache miss normally ends a transaction's run, so that one round trip serves the
// whole batch. That is quadratic for a transaction that reads many keys one by one.
// After eagerAfter such runs it switches to an eager source, unless more than
// maxEager transactions still share the round trips.
const (
	eagerAfter = 8
	maxEager   = 4
)

// eager is a source that fetches records, heads and scans as they are missed. The
// results may span revisions: a commit validates them, and a View rereads them. After
// an error it reports ordinary misses, and the engine's own read reports the cause.
type eager struct {
	*pinned
	ctx    context.Context
	remote Remote
	used   bool
	failed bool
}

// fetch runs look and loads what it missed. It never
// replaces anything that the batch has already read.
func (s *eager) fetch(look func()) {
	if s.failed || s.ctx.Err() != nil {
		return
	}
	earlier := s.miss
	s.miss = Query{}
	look()
	q := s.miss
	s.miss = earlier
	if len(q.Records)+len(q.Heads)+len(q.Scans) == 0 {
		return
	}
	a, err := s.remote.Read(s.ctx, &q)
	if s.failed = err != nil; !s.failed {
		s.used = true
		s.asked.add(&q)
		s.fill(a)
	}
}

func (s *eager) prefetch(keys ...string) {
	s.fetch(func() {
		for _, key := range keys {
			s.pinned.get(key)
		}
	})
}

func (s *eager) get(key string) (Record, bool) {
	s.prefetch(key)
	return s.pinned.get(key)
}

func (s *eager) head(log string) (uint64, bool) {
	s.fetch(func() { s.pinned.head(log) })
	return s.pinned.head(log)
}

func (s *eager) scan(q ScanQuery) ([]Entry, bool) {
	s.fetch(func() { s.pinned.scan(q) })
	return s.pinned.scan(q)
}

func (q *Query) add(more *Query) {
	q.Records = append(q.Records, more.Records...)
	q.Heads = append(q.Heads, more.Heads...)
	q.Scans = append(q.Scans, more.Scans...)
	q.Logs = append(q.Logs, more.Logs...)
}
