package workload

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/testing/systest"
	"github.com/dodona-project/dodona/sdk/dona"
)

// Decisions counts the routing decisions of SDK clients.
type Decisions struct{ count atomic.Int64 }

// Start makes a decision every interval until ctx ends. No decision may fail or use
// an older snapshot than the one before.
func (d *Decisions) Start(ctx context.Context, t *testing.T, service *dona.Service, interval time.Duration) {
	t.Helper()
	systest.Must(t, service.Ready(ctx))
	background(t, func() {
		for newest := uint64(0); ctx.Err() == nil; _ = backoff.Sleep(ctx, interval) {
			n := d.count.Add(1)
			pick, err := service.Pick(ctx, dona.Request{Unit: fmt.Sprint("user-", n)})
			if err != nil {
				if ctx.Err() == nil {
					failOnce(t, "decision %d: %v", n, err)
				}
				continue
			}
			if pick.Decision.ConfigVersion < newest {
				failOnce(t, "decision %d uses version %d after %d", n, pick.Decision.ConfigVersion, newest)
			}
			newest = pick.Decision.ConfigVersion
			pick.Done(dona.Outcome{Success: true, Latency: time.Millisecond})
		}
	})
}

// Await waits for n more decisions.
func (d *Decisions) Await(t *testing.T, n int64) {
	t.Helper()
	before := d.count.Load()
	systest.Until(t, fmt.Sprint(n, " more decisions"), func() bool { return d.count.Load() > before+n })
}

// AwaitRoutable waits until a client's snapshot has an endpoint to pick.
func AwaitRoutable(t *testing.T, service *dona.Service) {
	t.Helper()
	systest.Eventually(t, func() error { _, err := service.Pick(t.Context(), dona.Request{}); return err })
}
