package host

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/host/service"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// watchLastResort raises the alarms of last-resort routing and prunes silent endpoints.
func (h *Host) watchLastResort(ctx context.Context) error {
	monitor := service.NewLastResortMonitor(h.plane, func(name, spiffeID string, registered time.Time) bool {
		// An older host did not record the identity.
		spiffeID = cmp.Or(spiffeID, "spiffe://"+h.config.TrustDomain+"/svc/"+name)
		return h.revocations != nil && h.revocations.RevokedSince(spiffeID, registered)
	})
	h.alarms.Poll("last_resort", monitor.Alarms)
	return monitor.Run(ctx)
}

// evictRevoked removes the endpoints of revoked identities that are still listed although
// they have no stream, as after a certificate has expired or their host has stopped.
func (h *Host) evictRevoked(ctx context.Context) error {
	if h.revocations == nil {
		return nil
	}
	var changed atomic.Bool
	h.revocations.OnChange(func() { changed.Store(true) })
	revoked := func(l *statev1.Lease) bool { return l.Identity != "" && h.revocations.Revoked(l.Identity, nil) }
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		if changed.Swap(false) && h.sessions.Evict(ctx, revoked) != nil {
			changed.Store(true) // the store has its own alarm
		}
	}
}
