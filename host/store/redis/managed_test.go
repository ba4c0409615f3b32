package redis_test

import (
	"strings"
	"testing"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/redis/redistest"
)

// Managed services such as ElastiCache remove the CONFIG command.
func TestServerWithoutConfigCommand(t *testing.T) {
	for appendOnly, want := range map[string]string{"yes": "cannot be verified", "no": "appendonly is no"} {
		t.Run("appendonly="+appendOnly, func(t *testing.T) {
			server := redistest.Start(t, "rename-command", `CONFIG ""`, "appendonly", appendOnly, "appendfsync", "always")
			s := open(t, options(t, url(server), newCluster()))
			if err := s.Update(t.Context(), store.Hard, func(tx store.Tx) error {
				return tx.Put("key", []byte("value"))
			}); err != nil {
				t.Fatal(err)
			}
			if info := s.Info(); info.State != "ready" || !strings.Contains(info.Durability, want) {
				t.Errorf("state %q, durability %q; want ready and %q", info.State, info.Durability, want)
			}
		})
	}
}
