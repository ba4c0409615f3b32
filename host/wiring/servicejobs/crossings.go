package servicejobs

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/process/backoff"
)

const (
	crossingsInterval = 10 * time.Second
	crossingsPause    = 200 * time.Millisecond // every report with a crossing causes a notice
	maxCrossings      = 100
)

// followCrossings raises an alarm for each service that any host has counted a crossing for in the
// last hour. What fails is repeated; the store has its own alarm.
func (o Options) followCrossings(ctx context.Context) error {
	var active atomic.Pointer[[]string]
	active.Store(new([]string))
	o.Alarms.PollTexts("crossing", func() []string { return *active.Load() })
	changed := o.Store.Watch(ctx, regions.CrossingPrefix)
	tick := time.NewTicker(crossingsInterval)
	defer tick.Stop()
	for open := true; open; {
		if texts, err := o.crossingAlarms(ctx); err == nil {
			active.Store(&texts)
		}
		select {
		case <-ctx.Done():
			return nil
		case _, open = <-changed:
			_ = backoff.Sleep(ctx, crossingsPause)
		case <-tick.C:
			_ = o.Store.Update(ctx, store.Soft, func(tx store.Tx) error { return regions.ForgetCrossings(tx, maxCrossings) })
		}
	}
	return nil
}

func (o Options) crossingAlarms(ctx context.Context) (texts []string, err error) {
	err = o.Store.View(ctx, func(tx store.ReadTx) (err error) {
		texts, err = regions.RecentCrossings(tx, maxCrossings)
		return err
	})
	for i := range texts {
		texts[i] += "; for the signed records, run dona attest fetch --all --out audit"
	}
	return texts, err
}
