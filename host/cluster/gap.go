package cluster

import (
	"context"
	"fmt"
	"time"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/snapshot"
	"github.com/dodona-project/dodona/host/store"
)

// gapKey is the record of a start of this host whose restart grace is not over.
func (n *Node) gapKey() string { return "gap/" + n.o.HostID }

// FindLost sees to it that the feeds learn which revisions a fault of the store may have
// taken after clients have seen them: those of its opening, and later those of each
// fail-over, restart or adoption of a shared one.
func (n *Node) FindLost(ctx context.Context) (func() snapshot.Gap, error) {
	after, err := n.gap(ctx)
	if err != nil {
		return nil, err
	}
	first := n.store.Info().First
	return func() snapshot.Gap {
		info := n.store.Info()
		if info.First == first {
			return snapshot.Gap{After: after, Before: first}
		}
		return snapshot.Gap{After: info.Kept, Before: info.First}
	}, nil
}

// gap returns the revision above which a crash before this start may have taken
// what clients have seen. A host that died within its grace has passed its own on:
// the clients of the life before it may still hold what that crash took, and what
// came back since may be a small part of it. A fail-over that takes the record makes a
// gap of its own.
func (n *Node) gap(ctx context.Context) (after uint64, err error) {
	err = n.store.Update(ctx, n.StartupDurability(), func(tx store.Tx) error {
		after = n.store.Info().Kept
		var g statev1.Gap
		version, err := store.Load(tx, n.gapKey(), &g)
		if err != nil {
			return err
		}
		if version != 0 && g.After <= after {
			after = g.After
			return nil
		}
		return store.Save(tx, n.gapKey(), &statev1.Gap{After: after})
	})
	if err != nil {
		return 0, fmt.Errorf("check for an interrupted startup: %w", err)
	}
	return after, nil
}

// CloseGap waits for the restart grace and takes the record away. Softly: what
// came back in the meantime was written before it and is not lost without it.
func (n *Node) CloseGap(ctx context.Context, grace time.Duration) error {
	timer := time.NewTimer(grace)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return nil
	case <-timer.C:
	}
	err := n.store.Update(ctx, store.Soft, func(tx store.Tx) error { return tx.Delete(n.gapKey()) })
	if err != nil && ctx.Err() == nil {
		// The next start is more careful than it has to be.
		n.o.Logger.Warn("cannot persist the end of the restart grace period", "error", err)
	}
	return nil
}
