package store

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// directReads is how many reads may be in flight before further ones are combined.
	directReads = 4
	// readGroupDelay is how long a group collects reads.
	readGroupDelay = 2 * time.Millisecond
	// maxReadGroup limits the cost of a group. A read of over a quarter of it goes alone.
	maxReadGroup = 1024
	scanCost     = 16 // in records
)

// groupedReader combines the concurrent reads of views into one round trip. When many
// services change at once, a connection for each read overloads both host and server.
// A read joins a group only before the group is sent, so it never gets a stale answer.
type groupedReader struct {
	read     func(context.Context, *Query) (*Answer, error)
	inFlight atomic.Int64

	mu   sync.Mutex
	open *readGroup
}

type readGroup struct {
	query Query
	cost  int

	done   chan struct{} // closed when answer and err are set
	answer *Answer
	err    error
}

// Read has the contract of Remote.Read.
func (r *groupedReader) Read(ctx context.Context, q *Query) (*Answer, error) {
	defer r.inFlight.Add(-1)
	cost := len(q.Records) + len(q.Heads) + scanCost*len(q.Scans)
	if r.inFlight.Add(1) <= directReads || len(q.Logs) > 0 || cost > maxReadGroup/4 {
		return r.read(ctx, q)
	}
	g := r.join(q, cost)
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-g.done:
	}
	if errors.Is(g.err, ErrUnavailable) {
		return nil, g.err
	}
	if g.err != nil {
		return r.read(ctx, q) // another reader's corrupt key must not fail this one
	}
	a, scans := g.answer, subset(g.answer.Scans, q.Scans)
	for scan, entries := range scans {
		scans[scan] = slices.Clone(entries) // callers may reorder them
	}
	return &Answer{
		Revision: a.Revision, Durable: a.Durable,
		Records: subset(a.Records, q.Records), Heads: subset(a.Heads, q.Heads), Scans: scans,
	}, nil
}

func (r *groupedReader) join(q *Query, cost int) *readGroup {
	r.mu.Lock()
	defer r.mu.Unlock()
	g := r.open
	if g == nil || g.cost+cost > maxReadGroup {
		g = &readGroup{done: make(chan struct{})}
		r.open = g
		time.AfterFunc(readGroupDelay, func() { r.send(g) })
	}
	g.cost += cost
	g.query.Records = append(g.query.Records, q.Records...)
	g.query.Heads = append(g.query.Heads, q.Heads...)
	g.query.Scans = append(g.query.Scans, q.Scans...)
	return g
}

// send outlives readers that give up. The backend's own timeouts bound it.
func (r *groupedReader) send(g *readGroup) {
	r.mu.Lock()
	if r.open == g {
		r.open = nil
	}
	r.mu.Unlock()
	g.answer, g.err = r.read(context.Background(), &g.query)
	close(g.done)
}

func subset[K comparable, V any](all map[K]V, keys []K) map[K]V {
	some := make(map[K]V, len(keys))
	for _, key := range keys {
		some[key] = all[key]
	}
	return some
}
