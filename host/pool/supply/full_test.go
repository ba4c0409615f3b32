package supply_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/pool"
	"github.com/dodona-project/dodona/host/pool/source"
	"github.com/dodona-project/dodona/host/pool/supply"
	"github.com/dodona-project/dodona/host/store"
)

// gatedPool blocks each List until the test sends its result.
type gatedPool struct {
	supply.Pool
	results chan error
}

func (g gatedPool) List(ctx context.Context, _ string, _ []pool.Listed, _ time.Duration, _ func(store.Tx, bool, uint32) error) (uint32, uint32, error) {
	select {
	case err := <-g.results:
		return 0, 0, err
	case <-ctx.Done():
		return 0, 0, ctx.Err()
	}
}

func TestFullUpstreamIsReportedDuringRetries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		h := c.host("h1")
		gate := gatedPool{h.pool, make(chan error)}
		h.Supplier = supply.New(gate, supply.Options{Key: c.key, Sources: source.Options{Dir: h.dir}, Every: 5 * time.Millisecond})
		h.write(t, "list", "192.0.2.1:80\n")
		c.publish(fileDocument)
		c.run(h)
		for i, want := range []int{1, 1, 0} {
			if want > 0 {
				gate.results <- refusal.New(refusal.Exhausted, "the upstream is full")
			} else {
				gate.results <- nil
			}
			time.Sleep(100 * time.Millisecond) // the retry begins
			if got := h.Statuses()["u"].Problems; len(got) != want {
				t.Errorf("after attempt %d the problems are %q", i, got)
			}
		}
	})
}
