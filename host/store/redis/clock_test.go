package redis_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/redis/redistest"
)

// shiftState adds to the clock and the skew in a store's generation record. To the store's
// scripts, a change of the skew is the same as a step of the server's clock.
func shiftState(server *redistest.Server, cluster string, clock, skew time.Duration) {
	server.Do("EVAL", `
		local state = redis.call('HGET', KEYS[1], 'state')
		local clock, skew = struct.unpack('>I8I8', state, 81)
		redis.call('HSET', KEYS[1], 'state', string.sub(state, 1, 80) .. struct.pack('>I8I8', clock + ARGV[1], skew + ARGV[2]))`,
		1, fmt.Sprintf("{dona:%s}:meta", cluster), clock.Microseconds(), skew.Microseconds())
}

func TestClockKeepsItsPaceWhenTheServersSteps(t *testing.T) {
	server := redistest.Start(t, redistest.Safe...)
	cluster := newCluster()
	o := options(t, url(server), cluster)
	o.Probe = 20 * time.Millisecond
	s := open(t, o)
	now := func() (now time.Time) {
		must(t, s.View(t.Context(), func(tx store.ReadTx) error {
			_, err := tx.Get("k")
			now = tx.Now()
			return err
		}))
		return now
	}
	hasAlarm := func() bool { return strings.Contains(strings.Join(s.Alarms(), "\n"), "the clock of Redis") }
	must(t, put(s, store.Soft, "k", "v"))
	if hasAlarm() {
		t.Errorf("alarms: %q", s.Alarms())
	}

	// The store's clock is now ten minutes ahead of the server's, as after a step back.
	shiftState(server, cluster, 10*time.Minute, 0)
	now()
	start := now()
	const pause = 3 * time.Second
	for range 100 {
		time.Sleep(pause / 100)
		now()
	}
	if elapsed := now().Sub(start); elapsed < pause*3/4 {
		t.Errorf("the store's clock advanced %s in at least %s", elapsed, pause)
	}
	redistest.Await(t, "the alarm", hasAlarm)

	// The server's clock steps forward again, and the store's does not follow.
	start = now()
	shiftState(server, cluster, 0, 10*time.Minute)
	now()
	if elapsed := now().Sub(start); elapsed > 5*time.Minute {
		t.Errorf("the store's clock jumped by %s", elapsed)
	}
}
