package service_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

type callTotal struct{ atomic.Int64 }

func (c *callTotal) Report(_ store.Tx, _ string, calls []*donav1.CallOutcome, _ time.Time) error {
	c.Add(int64(len(calls)))
	return nil
}

func TestBusyHostWritesFailuresSooner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const clients = 200
		w, written := newWorld(t), &callTotal{}
		w.register(beat("a", "v1", "eu"))
		reports := service.NewReports(w.plane, written, time.Now, nil)
		ctx, stop := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { _ = reports.Run(ctx) })
		var sequence uint64
		round := func(firstSucceeds bool) {
			sequence++
			var sending sync.WaitGroup
			for c := range clients {
				b := fleetReport("web", c, sequence)
				b.Calls[0].Success = firstSucceeds || c > 0
				sending.Go(func() {
					if _, _, err := reports.Take(ctx, developer, b); err != nil {
						t.Error(err)
					}
				})
			}
			sending.Wait()
		}
		expect := func(after time.Duration, rounds int64, what string) {
			t.Helper()
			time.Sleep(after)
			synctest.Wait()
			if got := written.Load(); got != rounds*clients {
				t.Errorf("%s: %d calls written, want %d", what, got, rounds*clients)
			}
		}
		synctest.Wait()
		round(true) // makes the host busy
		expect(6*time.Second, 1, "successes after 6 s")
		round(true)
		expect(2*time.Second, 1, "successes after 2 s")
		round(false)
		expect(2*time.Second, 3, "2 s after a failure")
		round(true)
		stop()
		running.Wait()
		expect(0, 4, "after shutdown")
	})
}
