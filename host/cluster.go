package host

import (
	"context"
	"fmt"
	"time"

	"github.com/dodona-project/dodona/host/internal/cluster"
	"github.com/dodona-project/dodona/host/snapshot"
	"github.com/dodona-project/dodona/host/store"
)

// newCluster requires the store and the host ID.
func (h *Host) newCluster() *cluster.Node {
	return cluster.New(cluster.Options{
		Plugins: h.pluginState.installed.Load,
		Store:   h.store, Shared: h.shared(), Audit: h.ledger, HostID: h.id, Version: buildVersion,
		TrustDomain: h.config.TrustDomain, Replicas: h.config.RedisReplicas, Alarms: &h.alarms, Logger: h.log,
	})
}

func (h *Host) claim(ctx context.Context) error { return h.newCluster().Claim(ctx) }

func (h *Host) ownDurability() store.Durability { return h.newCluster().StartupDurability() }

// pollAlarms registers the components that track their own alarms.
func (h *Host) pollAlarms() {
	h.alarms.Poll("audit", h.ledger.Damaged)
	h.alarms.Poll("rollout", h.rollouts.Alarms)
	h.alarms.Poll("snapshot", h.feeds.Alarms)
	h.alarms.Poll("check", h.checks.Alarms)
	h.alarms.Poll("supply", h.supply.Problems)
	h.alarms.Poll("pool", h.pool.Alarms)
	if h.issuer != nil {
		h.alarms.Poll("identity", h.issuer.Alarms)
	}
}

// alarmRewind reports a sign of lost data until an hour after the last one.
func (h *Host) alarmRewind(r snapshot.Rewind) {
	h.alarms.RaiseFor("store/rewind",
		fmt.Sprintf("the store may have lost data: a client of %s has seen version %d, the store is at %d", r.Name, r.Seen, r.Ours), time.Hour)
}
