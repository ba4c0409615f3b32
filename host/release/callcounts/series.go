package callcounts

import (
	"cmp"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/callstats"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A rollout's series is copied from the rolling windows before they expire, so it adds no work
// to reports. Readers append the part that is not stored yet.
const (
	maxPoints = 120
	// TailSeconds are recorded after the end of a rollout, to show the recovery.
	TailSeconds = 30
)

// SeriesKey is the key of a rollout's series.
func SeriesKey(service, id string) string { return "series/" + service + "/" + id }

// LoadSeries returns the stored series, extended by all but the newest delay seconds.
func LoadSeries(tx store.ReadTx, service string, r *statev1.Rollout, wall time.Time, delay int64) (*statev1.RolloutSeries, error) {
	s := &statev1.RolloutSeries{}
	if err := records.LoadOptional(tx, SeriesKey(service, r.Id), s); err != nil || s.Complete && r.EndedMs != 0 {
		return s, err
	}
	skew := wall.Sub(tx.Now()).Round(time.Second) // records use the store's clock, windows the wall clock
	if s.IntervalSeconds == 0 {
		first := units.FromMS(r.CreatedMs).Add(skew).Unix()
		s = &statev1.RolloutSeries{FirstSecond: first, NextSecond: first, IntervalSeconds: 1}
	}
	from, until := max(s.NextSecond, wall.Unix()-WindowSeconds+1), wall.Unix()+1-delay
	end := units.FromMS(r.EndedMs).Add(skew).Unix() + TailSeconds
	s.Complete = r.EndedMs != 0 && until >= end
	if s.Complete {
		until = end
	}
	canary, canaryErr := LoadWindow(tx, service, r.Spec.GetCanaryVariant())
	stable, stableErr := LoadWindow(tx, service, r.Spec.GetStableVariant())
	if err := cmp.Or(canaryErr, stableErr); err != nil {
		return nil, err
	}
	for second := from; second < until; second++ {
		s.Points = appendPoint(s.Points, pointAt(s, canary, stable, second))
		for len(s.Points) > maxPoints {
			doubleInterval(s)
		}
	}
	s.NextSecond = max(s.NextSecond, until)
	return s, nil
}

func pointAt(s *statev1.RolloutSeries, canary, stable *statev1.Window, second int64) *statev1.SeriesPoint {
	return &statev1.SeriesPoint{
		Index: uint32((second - s.FirstSecond) / int64(s.IntervalSeconds)), Seconds: 1,
		Canary: pack(bucketAt(canary, second)), Stable: pack(bucketAt(stable, second)),
	}
}

// Points converts a series for the API.
func Points(s *statev1.RolloutSeries, canary, stable string) (points []*donav1.RolloutPoint) {
	for _, p := range s.Points {
		points = append(points, &donav1.RolloutPoint{
			UnixMs: 1000 * (s.FirstSecond + int64(p.Index)*int64(s.IntervalSeconds)),
			Canary: variantStats(canary, unpack(p.Canary), p.Seconds),
			Stable: variantStats(stable, unpack(p.Stable), p.Seconds),
		})
	}
	return points
}

func doubleInterval(s *statev1.RolloutSeries) {
	var merged []*statev1.SeriesPoint
	for _, p := range s.Points {
		p.Index /= 2
		merged = appendPoint(merged, p)
	}
	s.Points = merged
	s.IntervalSeconds *= 2
}

// appendPoint merges p into the last point if they share an interval.
func appendPoint(points []*statev1.SeriesPoint, p *statev1.SeriesPoint) []*statev1.SeriesPoint {
	if len(points) == 0 || points[len(points)-1].Index != p.Index {
		return append(points, p)
	}
	last := points[len(points)-1]
	last.Seconds += p.Seconds
	last.Canary = pack(callstats.Sum(unpack(last.Canary), unpack(p.Canary)))
	last.Stable = pack(callstats.Sum(unpack(last.Stable), unpack(p.Stable)))
	return points
}

func pack(h *statev1.Histogram) *statev1.SeriesCalls {
	first := max(0, slices.IndexFunc(h.Counts, func(n uint64) bool { return n > 0 }))
	return &statev1.SeriesCalls{Requests: h.Requests, Errors: h.Errors, Abandoned: callstats.Total(h.Abandoned), FirstBucket: uint32(first), Counts: h.Counts[first:]}
}

func unpack(c *statev1.SeriesCalls) *statev1.Histogram {
	return &statev1.Histogram{
		Requests: c.GetRequests(), Errors: c.GetErrors(), Abandoned: []uint64{c.GetAbandoned()},
		Counts: slices.Concat(make([]uint64, min(c.GetFirstBucket(), callstats.Buckets)), c.GetCounts()),
	}
}
