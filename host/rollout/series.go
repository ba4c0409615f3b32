package rollout

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A series is copied from the rolling windows before they expire, so it adds no work to
// reports. Readers append the part that is not stored yet.
const (
	maxPoints   = 120
	sampleEvery = 15 * time.Second
	// Reports arrive late. These many of the newest seconds are left out when a series is
	// stored and when it is read.
	storeDelay, displayDelay = 20, 2
	tailSeconds              = 30 // recorded after the end, to show the recovery
)

// RunSampler records the traffic of active rollouts until ctx ends. Every host may run it.
// It is separate from Run so that it cannot delay a rollback.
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
	var services []string
	err := c.o.Store.View(ctx, func(tx store.ReadTx) (err error) {
		services, err = c.Active(tx, seconds(tailSeconds+windowSeconds))
		return err
	})
	for _, service := range services {
		err = cmp.Or(err, c.sample(ctx, service))
	}
	return err
}

// sample reads the windows outside its update, which would otherwise conflict with reports.
func (c *Controller) sample(ctx context.Context, service string) error {
	var r *statev1.Rollout
	var series *statev1.RolloutSeries
	if err := c.o.Store.View(ctx, func(tx store.ReadTx) (err error) {
		r = &statev1.Rollout{}
		if err = loadOptional(tx, recordKey(service), r); err == nil && r.Id != "" {
			series, err = c.loadSeries(tx, service, r, storeDelay)
		}
		return err
	}); err != nil || r.Id == "" {
		return err
	}
	return c.o.Store.Update(ctx, store.Soft, func(tx store.Tx) error {
		var current statev1.Rollout
		var stored statev1.RolloutSeries
		err := cmp.Or(loadOptional(tx, recordKey(service), &current), loadOptional(tx, seriesKey(service, r.Id), &stored))
		if err != nil || current.Id != r.Id || stored.NextSecond >= series.NextSecond {
			return err
		}
		if current.EndedMs == 0 { // an older host can end the rollout without updating the index
			if err := tx.IndexPut(recentIndex, service, uint64(toMS(tx.Now()))); err != nil {
				return err
			}
		}
		return saveSeries(tx, service, r, series)
	})
}

// loadSeries returns the stored series, extended by all but the newest delay seconds.
func (c *Controller) loadSeries(tx store.ReadTx, service string, r *statev1.Rollout, delay int64) (*statev1.RolloutSeries, error) {
	s := &statev1.RolloutSeries{}
	if err := loadOptional(tx, seriesKey(service, r.Id), s); err != nil || s.Complete && r.EndedMs != 0 {
		return s, err
	}
	wall := c.o.WallClock()
	skew := wall.Sub(tx.Now()).Round(time.Second) // records use the store's clock, windows the wall clock
	if s.IntervalSeconds == 0 {
		first := fromMS(r.CreatedMs).Add(skew).Unix()
		s = &statev1.RolloutSeries{FirstSecond: first, NextSecond: first, IntervalSeconds: 1}
	}
	from, until := max(s.NextSecond, wall.Unix()-windowSeconds+1), wall.Unix()+1-delay
	end := fromMS(r.EndedMs).Add(skew).Unix() + tailSeconds
	if s.Complete = r.EndedMs != 0 && until >= end; s.Complete {
		until = end
	}
	var canary, stable statev1.Window
	if err := cmp.Or(
		loadOptional(tx, windowKey(service, r.Spec.GetCanaryVariant()), &canary),
		loadOptional(tx, windowKey(service, r.Spec.GetStableVariant()), &stable),
	); err != nil {
		return nil, err
	}
	for second := from; second < until; second++ {
		s.Points = appendPoint(s.Points, &statev1.SeriesPoint{
			Index: uint32((second - s.FirstSecond) / int64(s.IntervalSeconds)), Seconds: 1,
			Canary: pack(bucketAt(&canary, second)), Stable: pack(bucketAt(&stable, second)),
		})
		for len(s.Points) > maxPoints {
			doubleInterval(s)
		}
	}
	s.NextSecond = max(s.NextSecond, until)
	return s, nil
}

func doubleInterval(s *statev1.RolloutSeries) {
	var merged []*statev1.SeriesPoint
	for _, p := range s.Points {
		p.Index /= 2
		merged = appendPoint(merged, p)
	}
	s.Points, s.IntervalSeconds = merged, 2*s.IntervalSeconds
}

// appendPoint merges p into the last point if they share an interval.
func appendPoint(points []*statev1.SeriesPoint, p *statev1.SeriesPoint) []*statev1.SeriesPoint {
	if len(points) == 0 || points[len(points)-1].Index != p.Index {
		return append(points, p)
	}
	last := points[len(points)-1]
	last.Seconds += p.Seconds
	last.Canary = pack(sum(unpack(last.Canary), unpack(p.Canary)))
	last.Stable = pack(sum(unpack(last.Stable), unpack(p.Stable)))
	return points
}

func pack(h *statev1.Histogram) *statev1.SeriesCalls {
	first := max(0, slices.IndexFunc(h.Counts, func(n uint64) bool { return n > 0 }))
	return &statev1.SeriesCalls{Requests: h.Requests, Errors: h.Errors, Abandoned: total(h.Abandoned), FirstBucket: uint32(first), Counts: h.Counts[first:]}
}

func unpack(c *statev1.SeriesCalls) *statev1.Histogram {
	return &statev1.Histogram{
		Requests: c.GetRequests(), Errors: c.GetErrors(), Abandoned: []uint64{c.GetAbandoned()},
		Counts: slices.Concat(make([]uint64, min(c.GetFirstBucket(), buckets)), c.GetCounts()),
	}
}
