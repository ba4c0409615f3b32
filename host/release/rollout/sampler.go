package rollout

import (
	"cmp"
	"context"
	"time"

	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/callcounts"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	sampleEvery = 15 * time.Second
	// Reports arrive late, so this many of the newest seconds are left out when a series is
	// stored, and when it is displayed.
	storeDelay, displayDelay = 20, 2
)

// RunSampler records the traffic of active rollouts and of promoted variants until ctx ends. Every
// host may run it. It is separate from Run so that it cannot delay a rollback.
func (c *Controller) RunSampler(ctx context.Context) error {
	ctx = store.WithPriority(ctx, store.Bulk)
	tick := time.NewTicker(sampleEvery)
	defer tick.Stop()
	for {
		if err := c.sampleAll(ctx); err != nil && ctx.Err() == nil {
			c.log.Warn("cannot record the traffic of rollouts; their charts may have gaps", "error", err)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

func (c *Controller) sampleAll(ctx context.Context) error {
	if c.o.Store.Info().Usage.Space != store.SpaceOK {
		return nil
	}
	var services, withOldVersions []string
	err := c.o.Store.View(ctx, func(tx store.ReadTx) (err error) {
		services, err = c.Active(tx, units.Seconds(callcounts.TailSeconds+callcounts.WindowSeconds))
		if err == nil && c.variants.Records != nil {
			withOldVersions, err = c.variants.Records.PendingVariants(tx)
		}
		return err
	})
	for _, service := range services {
		err = cmp.Or(err, c.sample(ctx, service))
	}
	for _, service := range records.Union(services, withOldVersions) {
		err = cmp.Or(err, c.samplePromoted(ctx, service))
	}
	return err
}

// sample reads the windows outside its update, which would otherwise conflict with reports.
func (c *Controller) sample(ctx context.Context, service string) error {
	var r *statev1.Rollout
	var series *statev1.RolloutSeries
	if err := c.o.Store.View(ctx, func(tx store.ReadTx) (err error) {
		r = &statev1.Rollout{}
		if err = records.LoadOptional(tx, records.Key(service), r); err == nil && r.Id != "" {
			series, err = callcounts.LoadSeries(tx, service, r, c.o.WallClock(), storeDelay)
		}
		return err
	}); err != nil || r.Id == "" {
		return err
	}
	return c.o.Store.Update(ctx, store.Soft, func(tx store.Tx) error {
		var current statev1.Rollout
		var stored statev1.RolloutSeries
		err := cmp.Or(records.LoadOptional(tx, records.Key(service), &current), records.LoadOptional(tx, callcounts.SeriesKey(service, r.Id), &stored))
		if err != nil || current.Id != r.Id || stored.NextSecond >= series.NextSecond {
			return err
		}
		if current.EndedMs == 0 {
			if err := tx.IndexPut(recentIndex, service, uint64(units.ToMS(tx.Now()))); err != nil {
				return err
			}
		}
		return saveSeries(tx, service, r, series)
	})
}
