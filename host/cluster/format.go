package cluster

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	formatWaitKey = adoptedPrefix + "format"
	// formatWait is the time in which a failed upgrade can be undone without a restore.
	formatWait = 24 * time.Hour
	// maxUnobserved allows for a restart. After a longer time without a current host, the wait
	// starts again, because older hosts may have run and left no record.
	maxUnobserved = time.Minute
)

// A FormatUpgrade raises the format of a shared store, once the hosts have seen none that
// requires the earlier format for a day.
type FormatUpgrade struct {
	node  *Node
	raise func(context.Context) error
	due   atomic.Int64 // store clock, ms
}

// NewFormatUpgrade returns an upgrade that calls raise to record [store.Format].
func NewFormatUpgrade(n *Node, raise func(context.Context) error) *FormatUpgrade {
	return &FormatUpgrade{node: n, raise: raise}
}

// Due returns the earliest time of the upgrade, or zero if none is known to be pending.
func (u *FormatUpgrade) Due() time.Time {
	due := u.due.Load()
	if due == 0 || !u.pending() {
		return time.Time{}
	}
	return time.UnixMilli(due)
}

func (u *FormatUpgrade) pending() bool {
	format := u.node.store.Info().Format
	return format != 0 && format < store.Format
}

// Run continues until ctx ends, because a failover or a restore can bring the earlier format back.
func (u *FormatUpgrade) Run(ctx context.Context) error {
	tick := time.NewTicker(memberBeat)
	defer tick.Stop()
	failing := false
	for {
		err := u.step(ctx)
		if err != nil && !failing && ctx.Err() == nil {
			u.node.o.Logger.Warn("cannot upgrade the store's format; will retry", "error", err)
		}
		failing = err != nil
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

func (u *FormatUpgrade) step(ctx context.Context) error {
	if !u.pending() {
		return nil
	}
	var now, due time.Time
	err := u.node.store.Update(ctx, store.Soft, func(tx store.Tx) error {
		since, err := u.observe(tx)
		now, due = tx.Now(), since.Add(formatWait)
		return err
	})
	if err != nil {
		return err
	}
	u.due.Store(due.UnixMilli())
	if now.Before(due) {
		return nil
	}
	if err := u.raise(ctx); err != nil {
		return err
	}
	u.node.o.Logger.Info("upgraded the store's format, which earlier releases cannot open; to go back, restore a backup", "format", store.Format)
	return nil
}

// observe returns the time since which only current hosts have been seen.
func (u *FormatUpgrade) observe(tx store.Tx) (since time.Time, err error) {
	var wait statev1.FormatWait
	if _, err := store.Load(tx, formatWaitKey, &wait); errors.Is(err, store.ErrDamaged) {
		wait.Reset()
	} else if err != nil {
		return since, err
	}
	peers, err := u.node.PeersWithin(tx, formatWait)
	if err != nil {
		return since, err
	}
	now, recorded := tx.Now(), wait.SinceMs
	unobserved := now.Sub(time.UnixMilli(wait.SeenMs))
	if unobserved > maxUnobserved {
		wait.SinceMs = now.UnixMilli()
	}
	for _, peer := range peers {
		if peer.Format < store.Format {
			wait.SinceMs = max(wait.SinceMs, peer.SeenMs)
		}
	}
	if wait.SinceMs != recorded || unobserved > maxUnobserved/6 {
		wait.SeenMs = now.UnixMilli()
		err = store.Save(tx, formatWaitKey, &wait)
	}
	return time.UnixMilli(wait.SinceMs), err
}
