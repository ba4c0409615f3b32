package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/dodona-project/dodona/host/store"
)

const (
	clockPoll     = 10 * time.Second
	maxClockSkew  = time.Minute
	clockAlarmKey = "cluster/clock"
)

// WatchClock raises an alarm while the store's clock differs from this host's, until ctx ends.
func (n *Node) WatchClock(ctx context.Context) error {
	tick := time.NewTicker(clockPoll)
	defer tick.Stop()
	for {
		n.compareClocks(ctx)
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

func (n *Node) compareClocks(ctx context.Context) {
	var storeTime time.Time
	before := time.Now()
	err := n.store.View(ctx, func(tx store.ReadTx) error {
		storeTime = tx.Now()
		return nil
	})
	if err != nil {
		return // the store reports its own state
	}
	// The time that the read took counts in neither direction.
	behind, ahead := before.Round(0).Sub(storeTime), storeTime.Sub(time.Now().Round(0))
	switch {
	case ahead > maxClockSkew:
		n.o.Alarms.Raise(clockAlarmKey, fmt.Sprintf("the store's clock is %s ahead of this host's, and never goes back; "+
			"check the system clocks, and see docs/operations/backup.md#clock-steps", ahead.Round(time.Minute)))
	case behind > maxClockSkew:
		remedy := "check the system clock, then restart the host"
		if n.o.Shared {
			remedy = "synchronize the clocks of the hosts and Redis"
		}
		n.o.Alarms.Raise(clockAlarmKey, fmt.Sprintf("the store's clock is %s behind this host's; %s", behind.Round(time.Minute), remedy))
	default:
		n.o.Alarms.Clear(clockAlarmKey)
	}
}
