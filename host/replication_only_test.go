package host_test

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/host/internal/testwait"
	"github.com/dodona-project/dodona/host/store/redis/redistest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func productionFlags(t *testing.T, server *redistest.Server) map[string]string {
	return map[string]string{
		"store": "redis://" + server.Addr, "dev": "false", "grpc-plaintext": "anyone-who-connects-is-an-operator", "data-dir": filepath.Join(t.TempDir(), "data"),
	}
}

func (r *running) durability(t *testing.T) (words string, alarmed bool) {
	admin, _ := r.clients()
	h, err := admin.GetHost(t.Context(), &donav1.GetHostRequest{})
	check(t, err)
	return h.Durability, slices.ContainsFunc(h.Alarms, func(text string) bool { return strings.Contains(text, "Redis is not durable") })
}

func TestManagedRedisHoldsAClusterAfterAnAuditedChoice(t *testing.T) {
	t.Parallel()
	master := redistest.Start(t)
	redistest.Start(t, "replicaof", "127.0.0.1 "+master.Port())
	(&redistest.Group{}).AwaitReplicas(t, master, 1)
	master.Do("ACL", "SETUSER", "default", "-config")
	flags := productionFlags(t, master)
	flags["redis-replication-only"] = "true"
	if _, err := config.Load("", nil, flags); err == nil {
		t.Error("the setting is accepted without a replica")
	}

	flags["redis-replicas"] = "1"
	r := start(t, flags)
	r.waitReady()
	if words, alarmed := r.durability(t); alarmed || !strings.HasPrefix(words, "not durable: only replication protects the data") {
		t.Errorf("the durability is %q, and the alarm %t", words, alarmed)
	}
	insights := donav1.NewInsightsClient(r.dial())
	testwait.Until(t, "the audit entry", func() bool {
		reply, _ := insights.ListAuditEntries(t.Context(), &donav1.ListAuditEntriesRequest{Service: "@host"})
		return slices.ContainsFunc(reply.GetEntries(), func(e *donav1.AuditEntry) bool { return e.Detail["replication_only"] == "true" })
	})
}

func TestRedisThatSkipsFsyncDuringRewritesIsNotDurable(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Safe...)
	r := start(t, productionFlags(t, server))
	r.waitReady()
	server.Do("CONFIG", "SET", "no-appendfsync-on-rewrite", "yes")
	testwait.Until(t, "the status and the alarm", func() bool {
		words, alarmed := r.durability(t)
		return alarmed && strings.HasPrefix(words, "not durable: no-appendfsync-on-rewrite")
	})
}
