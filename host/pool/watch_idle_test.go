package pool_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/host/pool"
	"github.com/dodona-project/dodona/host/store"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

type countedViews struct {
	store.Store
	n atomic.Int64
}

func (c *countedViews) View(ctx context.Context, fn func(store.ReadTx) error) error {
	c.n.Add(1)
	return c.Store.View(ctx, fn)
}

func TestIdleViewIsBuiltOncePerSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		x := &worker{world: w, p: w.p, id: "w1"}
		x.register()
		views := &countedViews{Store: w.store}
		host := w.host("h2", func(o *pool.Options) { o.Store = views })
		x.stream = x.open(host, &controlplanev1.WatchSnapshotsRequest{WorkerId: x.id, SessionId: x.session})
		const snapshots = 10
		for range snapshots {
			x.next()
		}
		time.Sleep(time.Second)
		if n := views.n.Load(); n != snapshots {
			t.Errorf("%d snapshots took %d builds", snapshots, n)
		}
	})
}
