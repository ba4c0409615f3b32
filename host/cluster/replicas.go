package cluster

import (
	"context"
	"strconv"
	"time"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/store"
)

// replicasKey is the record of how many replicas hard writes wait for.
const replicasKey = adoptedPrefix + "replicas"

// RecordReplicas audits a change of store.redis.replicas or store.redis.replication_only, because
// both can weaken durability. The first host that starts with a different value writes the entry.
func (n *Node) RecordReplicas(ctx context.Context) error {
	if !n.o.Shared {
		return nil
	}
	retry := time.NewTimer(0)
	defer retry.Stop()
	for warned := false; ; {
		select {
		case <-ctx.Done():
			return nil
		case <-retry.C:
		}
		err := n.recordReplicasOnce(ctx)
		if err == nil {
			n.replicasRecorded.Store(true)
			return nil
		}
		if ctx.Err() == nil && !warned { // the number may be the reason why it cannot be written
			n.o.Logger.Warn("cannot audit changes to store.redis.replicas; will retry", "error", err)
			warned = true
		}
		retry.Reset(adoptedRetry)
	}
}

func (n *Node) recordReplicasOnce(ctx context.Context) error {
	return audit.Guard(n.store).Update(ctx, store.Hard, func(tx store.Tx) error {
		var have statev1.Replicas
		known, err := store.Load(tx, replicasKey, &have)
		now := &statev1.Replicas{Count: uint32(n.o.Replicas), ReplicationOnly: n.o.ReplicationOnly}
		sameChoice := have.ReplicationOnly == now.ReplicationOnly
		unchanged := known > 0 && have.Count == now.Count && sameChoice
		if err != nil || unchanged {
			return err
		}
		if err := store.Save(tx, replicasKey, now); err != nil || known == 0 && sameChoice {
			return err
		}
		detail := map[string]string{"from": strconv.FormatUint(uint64(have.Count), 10), "to": strconv.FormatUint(uint64(now.Count), 10)}
		if !sameChoice {
			detail["replication_only"] = strconv.FormatBool(now.ReplicationOnly)
		}
		return n.o.Audit.Append(tx, audit.HostChain, audit.Entry{Kind: "store.replicas", Actor: "host:" + n.o.HostID, Detail: detail})
	})
}
