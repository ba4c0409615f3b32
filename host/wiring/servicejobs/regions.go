package servicejobs

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/store"
)

const (
	regionsInterval = 2 * time.Second
	maxMisplaced    = 100
	// pastPerRound keeps up with 100 departing endpoints a second.
	pastPerRound = 200
)

// followRegions checks the endpoints' addresses again when the regions change, and raises an alarm
// for those that are excluded. What fails is repeated; the store has its own alarm.
func (o Options) followRegions(ctx context.Context) error {
	var active atomic.Pointer[[]alarm.Alarm]
	active.Store(new([]alarm.Alarm))
	o.Alarms.Poll("region", func() []alarm.Alarm { return *active.Load() })
	changed := o.Store.Watch(ctx, regions.Key)
	tick := time.NewTicker(regionsInterval)
	defer tick.Stop()
	var placed uint64 // the version of the regions that the endpoints were checked against
	for open := true; open; {
		select {
		case <-ctx.Done():
			return nil
		case _, open = <-changed:
		case <-tick.C:
		}
		var table *regions.Table
		var alarms []alarm.Alarm
		if err := o.Store.View(ctx, func(tx store.ReadTx) (err error) {
			if table, err = regions.Load(tx); err != nil {
				return err
			}
			alarms, err = o.Plane.Misplaced(tx, maxMisplaced)
			return err
		}); err != nil {
			continue
		}
		active.Store(&alarms)
		if table == nil {
			continue
		}
		if table.Version() != placed && o.Plane.PlaceEndpoints(ctx) == nil {
			placed = table.Version()
		}
		_ = o.Store.Update(ctx, store.Soft, func(tx store.Tx) error { return regions.ForgetPast(tx, pastPerRound) })
	}
	return nil
}
