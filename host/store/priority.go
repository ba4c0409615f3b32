package store

import (
	"context"
	"fmt"
)

// Priority decides which updates run first when the write queue is long, and
// which Hard updates are rejected first when space runs out. Soft updates
// overwrite a bounded amount of state and are accepted for as long as possible.
type Priority int

const (
	// Bulk is for client reports. A Bulk update fails with ErrBusy if too many are
	// queued, and a Hard one fails with ErrFull from SpaceLow on.
	Bulk Priority = iota - 1
	// Normal is the default. A Hard update fails with ErrFull at SpaceFull.
	Normal
	// Critical is for rollbacks, kill switches, rules, leases and freeing space. These
	// updates run first and may use the store's reserve.
	Critical
)

// ErrBusy rejects a Bulk update because the write queue is saturated. Nothing was
// written. It wraps ErrUnavailable.
var ErrBusy = fmt.Errorf("%w: the write queue is saturated", ErrUnavailable)

type priorityKey struct{}

// WithPriority returns a context whose updates have priority p.
func WithPriority(ctx context.Context, p Priority) context.Context {
	return context.WithValue(ctx, priorityKey{}, min(max(p, Bulk), Critical))
}

// PriorityOf returns the priority of updates made with ctx.
func PriorityOf(ctx context.Context) Priority {
	p, _ := ctx.Value(priorityKey{}).(Priority)
	return p
}

// Prioritized returns s with p as the priority of updates whose context sets none.
func Prioritized(s Store, p Priority) Store { return prioritized{s, p} }

type prioritized struct {
	Store
	priority Priority
}

func (s prioritized) Update(ctx context.Context, d Durability, fn func(Tx) error) error {
	if ctx.Value(priorityKey{}) == nil {
		ctx = WithPriority(ctx, s.priority)
	}
	return s.Store.Update(ctx, d, fn)
}
