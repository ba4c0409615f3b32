package audit

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/replication"
)

// Wait is how long a control action waits for its entry to be durable, unless its
// deadline allows more.
const Wait = 2 * time.Second

// Guard limits the durable updates of st, which carry an action and its audit entry. Each
// gets [Wait], or half the time until its deadline if that is longer. If the store rejects
// or does not confirm one, the error is Unavailable with reason "audit". Best-effort
// updates and views are unchanged.
func Guard(st store.Store) store.Store { return guarded{st} }

type guarded struct{ store.Store }

func (g guarded) Update(ctx context.Context, d store.Durability, fn func(tx store.Tx) error) error {
	if d != store.Hard {
		return g.Store.Update(ctx, d, fn)
	}
	wait := Wait
	if deadline, ok := ctx.Deadline(); ok {
		// A large write on a busy host takes longer. The other half lets the caller get the error.
		wait = max(wait, (time.Until(deadline) / 2).Round(time.Second))
	}
	within, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	err := replication.Update(within, g.Store, fn)
	if err == nil {
		return nil
	}
	refuse := func(text string) error {
		return &refusal.Error{Kind: refusal.Unavailable, Reason: "audit", Text: text, Cause: err}
	}
	if errors.Is(err, replication.ErrTooFew) {
		return refuse("the action was not applied because the store has too few replicas; start them, or lower store.redis.replicas")
	}
	for _, cause := range []error{store.ErrFull, store.ErrReadOnly, store.ErrClosed, store.ErrUnavailable, store.ErrForeign, store.ErrRefused} {
		if errors.Is(err, cause) && !errors.Is(err, store.ErrUnknown) {
			return refuse(fmt.Sprintf("the action was not applied because its audit entry cannot be written: %s", cause))
		}
	}
	switch {
	case errors.Is(err, store.ErrUnknown):
		return refuse("outcome unknown: the write was sent but not confirmed; retry the same request")
	case errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil:
		return refuse(fmt.Sprintf("outcome unknown: the audit entry was not durable within %s; check the current state, then retry the same request", wait))
	}
	return err
}
