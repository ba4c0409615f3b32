package rollout_test

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/storemeter"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func (w *world) detail(id string) (d *donav1.RolloutDetail) {
	w.t.Helper()
	w.view(func(tx store.ReadTx) (err error) {
		d, err = w.c.Detail(tx, svc, id)
		return err
	})
	return d
}

func (w *world) mustAbort() {
	w.t.Helper()
	if _, err := w.control(donav1.ControlRolloutRequest_ACTION_ABORT); err != nil {
		w.t.Fatal(err)
	}
}

func TestSeriesCountsEachCallOnceAndStaysBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		meter := &storemeter.Store{Store: newMemStore(time.Now)}
		w := newWorld(t, meter, time.Now)
		for _, host := range []string{"h1", "h2"} {
			c := w.controller(host)
			go func() { _ = c.RunSampler(w.ctx) }()
		}
		w.start(request())
		for range 300 {
			w.report("v1", 90, 0, 0)
			w.report("v2", 10, 1, 0)
			time.Sleep(time.Second)
		}
		w.mustAbort()
		time.Sleep(5 * time.Minute)
		d := w.detail("")
		var sums [4]uint64
		for _, p := range d.Points {
			sums = [4]uint64{sums[0] + p.Stable.Requests, sums[1] + p.Canary.Requests, sums[2] + p.Canary.Errors, sums[3] + uint64(p.Canary.WindowSeconds)}
		}
		if sums != [4]uint64{27000, 3000, 300, 330} || d.IntervalSeconds != 4 || len(d.Points) != 83 {
			t.Fatalf("%d points every %d s add up to %v", len(d.Points), d.IntervalSeconds, sums)
		}
		// Successes take 1 ms and failures 2 ms.
		if p := d.Points[1]; p.UnixMs != d.StartedUnixMs+4000 || (p.Canary.P50Us+50)/100 != 10 || (p.Canary.P95Us+50)/100 != 20 {
			t.Errorf("second point: %v", p)
		}
		meter.TakeReads()
		updates := meter.Updates.Load()
		time.Sleep(time.Minute)
		if reads := meter.TakeReads(); reads != 0 || meter.Updates.Load() != updates {
			t.Errorf("an idle service cost %d reads and %d updates", reads, meter.Updates.Load()-updates)
		}
		w.start(request())
		past := w.detail(d.Status.Id)
		if now := past.Status.Summary.Now; now != "" {
			t.Errorf("the summary of a past rollout says %q", now)
		}
		d.Current, d.Status.Summary = false, past.Status.Summary
		if !proto.Equal(past, d) {
			t.Error("the next rollout changed the previous one")
		}
	})
}

func TestSeriesHasAGapForAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, newMemStore(time.Now), time.Now)
		w.start(request())
		w.report("v1", 7, 0, 0)
		ctx, cancel := context.WithTimeout(w.ctx, 40*time.Second)
		defer cancel()
		_ = w.c.RunSampler(ctx)
		time.Sleep(time.Hour)
		if p := w.detail("").Points; p[0].Stable.Requests != 7 || p[11].UnixMs-p[10].UnixMs < 3_500_000 {
			t.Errorf("points: %v", p[:12])
		}
	})
}

func TestHistoryKeepsTwentyRollouts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, newMemStore(time.Now), time.Now)
		var ids, listed []string
		for range 25 {
			w.start(request(withQuery(latency())))
			ids = slices.Insert(ids, 0, w.record().Id)
			w.mustAbort()
			time.Sleep(time.Second)
		}
		w.view(func(tx store.ReadTx) error {
			all, err := w.c.History(tx, svc)
			for _, d := range all {
				listed = append(listed, d.Status.Id)
				if q := d.Spec.Analysis[0]; q.PrometheusUrl+q.Query != "" || d.Status.Analysis[0].Bound != "at most 0.5" {
					t.Errorf("rollout: %v", d)
				}
			}
			series, _ := tx.Get("series/" + svc + "/" + ids[21])
			if _, err := w.c.Detail(tx, svc, ids[21]); !refusal.Is(err, refusal.NotFound) || series.Exists() {
				t.Errorf("an old rollout was kept: %v", err)
			}
			return err
		})
		if !slices.Equal(listed, ids[:20]) {
			t.Errorf("listed %v of %v", listed, ids)
		}
	})
}

func TestServiceMetricsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, newMemStore(time.Now), time.Now)
		expect := func(maxServices, series int, sums map[string]float64) {
			t.Helper()
			registry := prometheus.NewPedanticRegistry()
			registry.MustRegister(w.c.ServiceMetrics(maxServices))
			families, err := registry.Gather()
			got, count := map[string]float64{}, 0
			for _, f := range families {
				for _, m := range f.Metric {
					got[f.GetName()] += m.Gauge.GetValue()
					count++
				}
			}
			for name, want := range sums {
				if err != nil || count != series || got[name] != want {
					t.Fatalf("%d series with %v, %v; want %d with %v", count, got, err, series, sums)
				}
			}
		}
		w.endpoints("v2", 1)
		w.start(request())
		w.c.Tick(w.ctx)
		w.report("v1", 120, 0, 0)
		w.report("v2", 60, 30, 0)
		w.report("unrelated", 60, 0, 0)
		expect(1, 2+19, map[string]float64{
			"dona_rollout_canary_ratio": 0.25, "dona_variant_requests_per_second": 3, "dona_variant_error_ratio": 0.5, "dona_variant_endpoints": 3,
		})
		expect(0, 2, map[string]float64{"dona_service_metrics_omitted": 1})
		w.mustAbort()
		time.Sleep(59 * time.Minute)
		expect(1, 2+11, map[string]float64{"dona_rollout_canary_ratio": 0})
		time.Sleep(3 * time.Minute)
		expect(1, 2, map[string]float64{"dona_service_metrics_up": 1, "dona_service_metrics_omitted": 0})
	})
}
