// Package replication lets the actions that only reduce exposure, such as rollbacks and kill
// switches, apply while the store has too few replicas for durable writes.
package replication

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/dodona-project/dodona/host/store"
)

// Warning accompanies the reply to an action that was applied without replicas.
const Warning = "the change is applied but not replicated, because the store has too few replicas; if the Redis master fails now, repeat it"

// State begins the store's state while it has too few replicas.
const State = "durable writes are rejected"

// ErrTooFew rejects a durable write before it is sent. It wraps store.ErrUnavailable.
var ErrTooFew = fmt.Errorf("%w", store.ErrUnavailable)

type (
	optionalKey struct{}
	fallbackKey struct{}
	noticeKey   struct{}
)

// Optional returns a context whose durable writes do not require replicas.
func Optional(ctx context.Context) context.Context {
	return context.WithValue(ctx, optionalKey{}, true)
}

// Urgent is Optional for a write that also goes first, and may use a full store's reserve.
func Urgent(ctx context.Context) context.Context {
	return Optional(store.WithPriority(ctx, store.Critical))
}

// IsOptional reports whether ctx comes from Optional.
func IsOptional(ctx context.Context) bool { return ctx.Value(optionalKey{}) != nil }

// IsFallback reports whether ctx is that of the best-effort write with which Update replaces a
// durable one. The store guards such a write against a failover that is already in progress, and
// raises an alarm if a later one drops it.
func IsFallback(ctx context.Context) bool { return ctx.Value(fallbackKey{}) != nil }

// Track returns a flag that is set if a write made with the context was not replicated.
func Track(ctx context.Context) (_ context.Context, unreplicated *atomic.Bool) {
	unreplicated = new(atomic.Bool)
	return context.WithValue(ctx, noticeKey{}, unreplicated), unreplicated
}

// Update makes a durable write, or a best-effort one if replicas are missing and optional.
func Update(ctx context.Context, st store.Store, fn func(store.Tx) error) error {
	err := st.Update(ctx, store.Hard, fn)
	if !errors.Is(err, ErrTooFew) || !IsOptional(ctx) {
		return err
	}
	err = st.Update(context.WithValue(ctx, fallbackKey{}, true), store.Soft, fn)
	if unreplicated, ok := ctx.Value(noticeKey{}).(*atomic.Bool); ok && err == nil {
		unreplicated.Store(true)
	}
	return err
}
