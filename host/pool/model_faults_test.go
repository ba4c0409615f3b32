//go:build faults

package pool_test

import (
	"os"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/pool"
	"github.com/dodona-project/dodona/host/store/redis/redistest"
)

// The Redis runs repeat seeds that also run on the embedded store, at many times the cost.
func init() {
	*redisSeeds = 25
	if os.Getenv("REPEAT") != "" {
		*redisSeeds = 200
	}
}

// TestModelManySeeds continues TestModel up to seed 1,000, or 250 in CI. To run one seed, use
// -run 'TestModel$' -seed N -seeds 1.
func TestModelManySeeds(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	t.Parallel()
	last := uint64(1000)
	if os.Getenv("CI") != "" {
		last = 250
	}
	for seed := *modelFirst + uint64(*modelSeeds); seed <= last; seed++ {
		runModel(t, seed, map[string]int{})
	}
}

// TestExtractorsFailOver is TestExtractorsOverRedis while the master of a group is killed
// and Sentinels make a replica the master: nothing is given twice, and whoever asks again
// with the same key has the same answer.
func TestExtractorsFailOver(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	g := redistest.StartGroup(t, 2, 2*time.Second, redistest.Safe...)
	one, two := openAt(t, g.URL(), "pool", "one"), openAt(t, g.URL(), "pool", "two")
	w := worldOver(t, one, newClock())
	w.add("dc", 50)
	other := pool.New(pool.Options{Store: two, Audit: w.log, HostID: "h2"})
	began := time.Now()
	won := extractAll(t, []*pool.Pool{w.p, other}, 100, g.Servers[0].Kill)
	t.Logf("all had their answers after %s", time.Since(began))
	if len(won) != 50 {
		t.Errorf("%d have won 50 proxies", len(won))
	}
	redistest.Await(t, "the first Sentinel reports the failover", func() bool { return g.Master(t) != g.Servers[0] })
}
