package supply_test

import (
	"context"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/pool"
	"github.com/dodona-project/dodona/host/pool/poolconfig"
	"github.com/dodona-project/dodona/host/pool/secret"
	"github.com/dodona-project/dodona/host/pool/supply"
	"github.com/dodona-project/dodona/host/store"
)

// erasable is a pool whose store can be replaced.
type erasable struct {
	pools      [2]*pool.Pool
	generation atomic.Uint64
}

func (e *erasable) current() *pool.Pool { return e.pools[e.generation.Load()] }

func (e *erasable) InForce(ctx context.Context) (*poolconfig.Config, error) {
	return e.current().InForce(ctx)
}

func (e *erasable) Settled(ctx context.Context) <-chan struct{} { return e.current().Settled(ctx) }

func (e *erasable) List(ctx context.Context, upstream string, listed []pool.Listed, ttl time.Duration, record func(store.Tx, bool, uint32) error) (uint32, uint32, error) {
	return e.current().List(ctx, upstream, listed, ttl, record)
}

func (e *erasable) Settle(ctx context.Context, refs []string, decide func(string, secret.Version) secret.Version) (map[string]uint32, error) {
	return e.current().Settle(ctx, refs, decide)
}

func TestProxiesAreListedAgainAfterDataLoss(t *testing.T) {
	before, after := newCluster(t), newCluster(t)
	h := before.host("a")
	h.write(t, "static", "u:p")
	e := &erasable{pools: [2]*pool.Pool{h.pool, after.first}}
	h.Supplier = supply.New(e, supply.Options{
		Resolver: secret.NewResolver(h.dir, os.LookupEnv), Key: before.key, Every: 5 * time.Millisecond, Generation: e.generation.Load,
	})
	before.run(h)
	for generation, c := range []*cluster{before, after} {
		e.generation.Store(uint64(generation))
		c.publish(strings.Split(document, "  - name: vendor")[0])
		c.until("the proxies with their credentials", "1=u:p@1 2=u:p@1", func() string { return c.passwords(h) })
	}
}
