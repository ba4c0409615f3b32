package callcounts

import (
	"cmp"
	"time"

	"github.com/dodona-project/dodona/host/release/callstats"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// The traffic after a promotion has a series of its own, so that a long bake does not coarsen that of the
// steps. It omits the seconds without calls, so an idle service causes no writes.

// PromotedKey is the key of the traffic after a rollout's promotion.
func PromotedKey(service, id string) string { return "promoted-traffic/" + service + "/" + id }

// Promoted is the traffic after a promotion.
type Promoted struct {
	stored      *statev1.PromotedTraffic
	service, id string
	hasNewCalls bool
}

// StartPromoted begins to record the traffic after a rollout's promotion.
func StartPromoted(tx store.Tx, r *statev1.Rollout, wall time.Time) error {
	return store.Save(tx, PromotedKey(r.Spec.GetService(), r.Id), &statev1.PromotedTraffic{
		Variant: r.Spec.GetCanaryVariant(), Replaced: r.Spec.GetStableVariant(), PromotedUnixMs: wall.UnixMilli(),
		Series: &statev1.RolloutSeries{FirstSecond: wall.Unix(), NextSecond: wall.Unix(), IntervalSeconds: 1},
	})
}

// LoadPromoted returns nil if the record is missing or corrupt.
func LoadPromoted(tx store.ReadTx, service, id string) (*Promoted, error) {
	p := &Promoted{stored: &statev1.PromotedTraffic{}, service: service, id: id}
	err := records.LoadOptional(tx, PromotedKey(service, id), p.stored)
	if err != nil || p.stored.Series.GetIntervalSeconds() == 0 {
		return nil, err
	}
	return p, nil
}

// Variant returns the one that was promoted.
func (p *Promoted) Variant() string { return p.stored.Variant }

// HasEnd reports whether End was called. The end may still be in the future.
func (p *Promoted) HasEnd() bool { return p.stored.EndSecond != 0 }

// HasNewCalls reports whether Extend has found any.
func (p *Promoted) HasNewCalls() bool { return p.hasNewCalls }

// Extend adds the calls in the windows, apart from those of the newest delay seconds.
func (p *Promoted) Extend(tx store.ReadTx, wall time.Time, delay int64) error {
	s := p.stored.Series
	from, until := max(s.NextSecond, wall.Unix()-WindowSeconds+1), wall.Unix()+1-delay
	if p.HasEnd() {
		until = min(until, p.stored.EndSecond)
	}
	s.NextSecond = max(s.NextSecond, until)
	for s.NextSecond-s.FirstSecond > maxPoints*int64(s.IntervalSeconds) {
		doubleInterval(s)
	}
	if from >= until {
		return nil
	}
	canary, canaryErr := LoadWindow(tx, p.service, p.stored.Variant)
	stable, stableErr := LoadWindow(tx, p.service, p.stored.Replaced)
	for second := from; second < until; second++ {
		point := pointAt(s, canary, stable, second)
		if hasCalls(point.Canary) || hasCalls(point.Stable) {
			s.Points = appendPoint(s.Points, point)
			p.hasNewCalls = true
		}
	}
	return cmp.Or(canaryErr, stableErr)
}

func hasCalls(c *statev1.SeriesCalls) bool { return c.Requests+c.Abandoned > 0 }

// SaveSeries stores what Extend has added in an earlier transaction, unless another host was first.
func (p *Promoted) SaveSeries(tx store.Tx) error {
	current, err := LoadPromoted(tx, p.service, p.id)
	if err != nil || current == nil || current.stored.Series.NextSecond >= p.stored.Series.NextSecond {
		return err
	}
	current.stored.Series = p.stored.Series
	return current.save(tx)
}

func (p *Promoted) save(tx store.Tx) error {
	return store.Save(tx, PromotedKey(p.service, p.id), p.stored)
}

// End stops the recording now, or else after the time that shows the recovery from a rollback.
func (p *Promoted) End(tx store.Tx, wall time.Time, showRecovery bool) error {
	end := wall.Unix() + 1
	if showRecovery {
		end = wall.Unix() + TailSeconds
	}
	if p.HasEnd() && p.stored.EndSecond <= wall.Unix()-WindowSeconds {
		return nil
	}
	p.stored.EndSecond = min(cmp.Or(p.stored.EndSecond, end), end)
	if !showRecovery { // the sampler does not visit it again
		if err := p.Extend(tx, wall, 0); err != nil {
			return err
		}
	}
	return p.save(tx)
}

// Describe converts the record for the API. continues means that the old version is still kept.
func (p *Promoted) Describe(tx store.ReadTx, wall time.Time, continues bool) (*donav1.TrafficAfterPromotion, error) {
	s := p.stored.Series
	described := &donav1.TrafficAfterPromotion{
		PromotedUnixMs: p.stored.PromotedUnixMs, UntilUnixMs: max(1000*s.NextSecond, p.stored.PromotedUnixMs), Continues: continues,
		StableVariant: p.stored.Replaced, Points: Points(withIdlePoints(s), p.stored.Variant, p.stored.Replaced),
		IntervalSeconds: s.IntervalSeconds, Routes: p.stored.Routes,
	}
	if continues { // the totals must include the newest seconds, as the routes do
		if err := p.Extend(tx, wall, 0); err != nil {
			return nil, err
		}
	}
	var canary, stable []*statev1.Histogram
	for _, point := range s.Points {
		canary, stable = append(canary, unpack(point.Canary)), append(stable, unpack(point.Stable))
	}
	described.All = &donav1.ComparedTraffic{Canary: cohortOf(callstats.Sum(canary...)), Stable: cohortOf(callstats.Sum(stable...))}
	outcomes, err := LoadOutcomes(tx, p.service)
	if release := outcomes.find(p.id, p.stored.Variant); release.GetPromotedRoutes() != nil {
		described.Routes = describePromotedRoutes(release)
	}
	return described, err
}

// withIdlePoints returns a series with a point for every interval. It shares the counts with s.
func withIdlePoints(s *statev1.RolloutSeries) *statev1.RolloutSeries {
	full := &statev1.RolloutSeries{FirstSecond: s.FirstSecond, IntervalSeconds: s.IntervalSeconds}
	interval := int64(s.IntervalSeconds)
	for left := s.NextSecond - s.FirstSecond; left > 0 && len(full.Points) < maxPoints; left -= interval {
		full.Points = append(full.Points, &statev1.SeriesPoint{Index: uint32(len(full.Points)), Seconds: uint32(min(left, interval))})
	}
	for _, point := range s.Points {
		if int(point.Index) < len(full.Points) {
			full.Points[point.Index].Canary, full.Points[point.Index].Stable = point.Canary, point.Stable
		}
	}
	return full
}

func cohortOf(h *statev1.Histogram) *donav1.Cohort {
	c := &donav1.Cohort{Requests: h.Requests, P50Us: callstats.Quantile(h, 0.5), P90Us: callstats.Quantile(h, 0.9), P99Us: callstats.Quantile(h, 0.99)}
	if h.Errors > 0 {
		c.Symptoms = []*donav1.SymptomCount{{Symptom: classify.Failure.String(), Requests: h.Errors}}
	}
	return c
}
