package pool_test

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/host/healthcheck"
	"github.com/dodona-project/dodona/host/pool"
	"github.com/dodona-project/dodona/host/pool/ownership"
	"github.com/dodona-project/dodona/host/store/storemeter"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// Allocation, planning and availability reread only the proxies that changed.
func TestBackgroundReadsFollowChanges(t *testing.T) {
	reads := func(proxies int) (n int64) {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t)
			ids := w.add("dc", proxies)
			w.join("w1")
			meter := &storemeter.Store{Store: w.store}
			p := w.host("h2", func(o *pool.Options) {
				o.Store, o.Compiler = meter, compilerFunc(func(*pluginv1.CompileRequest) (*donav1.Plan, error) {
					return &donav1.Plan{Algorithm: donav1.Algorithm_ALGORITHM_RANDOM}, nil
				})
			})
			var running sync.WaitGroup
			t.Cleanup(running.Wait)
			running.Go(func() { _ = p.Run(t.Context()) })
			time.Sleep(3100 * time.Millisecond)
			meter.TakeReads()

			w.find(ownership.Suspect, ids[0])
			resp, err := p.Availability(w.ctx)
			w.must(err)
			if got := resp.Upstreams[0].ByState; got["SUSPECT"] != 1 || int(got["AVAILABLE"]) != proxies-1 {
				t.Errorf("availability: %v", got)
			}
			time.Sleep(4 * time.Second)
			n = meter.TakeReads()
		})
		return n
	}
	if small, large := reads(50), reads(500); small != large {
		t.Errorf("one change costs %d reads with 50 proxies and %d with 500", small, large)
	}
}

// Scheduling a new proxy and recording failures do not reread the upstream inside
// the write queue.
func TestChecksKeepTheWriteQueueShort(t *testing.T) {
	const proxies, failures = 600, 60
	w := newWorld(t)
	w.add("dc", proxies)
	meter := &storemeter.Store{Store: w.store}
	b := healthcheck.New(healthcheck.Options{Store: meter, Planes: map[string]healthcheck.Plane{pool.CheckPlane: w.p}, Rules: healthcheck.DefaultRules(30*time.Second, time.Second)})
	w.must(b.Look(w.ctx, true))
	if n := meter.QueuedReads.Swap(0); n > 3*proxies { // a task's prefetch, record and schedule entry
		t.Errorf("scheduling %d proxies took %d reads", proxies, n)
	}
	w.add("dc", proxies+1)
	w.must(b.Look(w.ctx, false))
	if n := meter.QueuedReads.Swap(0); n == 0 || n > 10 {
		t.Errorf("scheduling one more took %d reads", n)
	}

	w.clock.advance(2 * time.Second)
	for failed := 0; failed < 4*failures; {
		tasks, _, err := b.Claim(w.ctx, healthcheck.Claim{Checker: "c", Most: failures, Scope: failures})
		if err != nil || len(tasks) == 0 {
			t.Fatalf("no tasks (error: %v)", err)
		}
		var reports []healthcheck.Report
		for _, task := range tasks {
			reports = append(reports, healthcheck.Report{Plane: task.Plane, Scope: task.Scope, ID: task.ID, Token: task.Token,
				Subject: task.Subject(), Result: controlplanev1.HealthObservation_RESULT_FAILURE})
		}
		meter.TakeReads()
		_, err = b.Report(w.ctx, "c", reports)
		w.must(err)
		if n := int(meter.TakeReads()); n > failed+25*len(reports) {
			t.Fatalf("%d failures after %d others took %d reads", len(reports), failed, n)
		}
		failed += len(reports)
	}
}
