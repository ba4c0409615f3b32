//go:build compat

package compat

import (
	"fmt"
	"os"
	"time"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/redis"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

func (d *deployment) storeFormat() uint32 {
	return query(d, &donav1.HostStatus{}, "store info").GetStoreFormat()
}

// skipADay backdates the hosts' wait for older ones, and returns once they have raised the format.
func (c *cluster) skipADay() {
	const key = "store/format"
	t := c.t
	if format := c.storeFormat(); format >= store.Format {
		t.Fatalf("the store already has format %d", format)
	}
	target, err := redis.ParseURL(c.local("redis://127.0.0.1:6390"))
	must(t, err)
	must(t, os.Mkdir(c.Path("backdating"), 0o700))
	s, err := redis.Open(t.Context(), redis.Options{Target: target, Dir: c.Path("backdating")})
	must(t, err)
	defer func() { must(t, s.Close()) }()
	systest.Within(t, patience, func() error {
		if c.storeFormat() == store.Format {
			return nil
		}
		err := s.Update(t.Context(), store.Soft, func(tx store.Tx) error {
			now := tx.Now()
			return store.Save(tx, key, &statev1.FormatWait{SinceMs: now.Add(-24 * time.Hour).UnixMilli(), SeenMs: now.UnixMilli()})
		})
		return fmt.Errorf("the hosts have not raised the format; the error in backdating %s: %w", key, err)
	})
}
