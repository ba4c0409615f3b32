// Package servicejobs has the periodic jobs of the service plane, which remove stale
// endpoints and services and raise alarms about them. Package host runs the jobs.
package servicejobs

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/session"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/wiring/loop"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Options are the dependencies of the jobs.
type Options struct {
	Store       store.Store
	Plane       *service.Plane
	Sessions    *session.Registry
	Revocations *identity.Revocations
	TrustDomain string
	Alarms      *alarm.Set
	Outages     func() []alarm.Alarm // of the services whose callers fail
	Logger      hclog.Logger
}

// Loops returns the jobs. Every host runs them.
func Loops(o Options) []loop.Loop {
	return []loop.Loop{
		loop.New("controllers", o.watchControllers),
		loop.New("last resort", o.watchLastResort),
		loop.New("revoked endpoints", o.evictRevoked),
		loop.New("regions", o.followRegions),
		loop.New("crossings", o.followCrossings),
		loop.New("exposures", o.auditExposures),
		loop.New("sharing upgrade", o.upgradeSharing),
		loop.New("plaintext upgrade", o.upgradePlaintext),
		loop.New("primary alarms", o.watchPrimaries),
		loop.New("collector", o.removeInactive),
	}
}

// watchControllers raises alarms for endpoint controllers that are silent or report
// problems, whichever host they call.
func (o Options) watchControllers(ctx context.Context) error {
	var active atomic.Pointer[[]string]
	active.Store(new([]string))
	o.Alarms.PollTexts("controller", func() []string { return *active.Load() })
	return loop.Every(ctx, 2*time.Second, func() {
		if alarms, err := o.Plane.SyncAlarms(ctx); err == nil { // the store has its own alarm
			active.Store(&alarms)
		}
	})
}

// watchLastResort raises the alarms of last-resort routing and prunes silent endpoints.
func (o Options) watchLastResort(ctx context.Context) error {
	monitor := service.NewLastResortMonitor(o.Plane, func(name, spiffeID string, registered time.Time) bool {
		// Without a recorded identity, the service's own applies.
		spiffeID = cmp.Or(spiffeID, "spiffe://"+o.TrustDomain+"/svc/"+name)
		return o.Revocations.RevokedSince(spiffeID, registered)
	})
	o.Alarms.Poll("last_resort", monitor.TypedAlarms)
	return monitor.Run(ctx)
}

// evictRevoked removes the endpoints of revoked identities that are still listed although
// they have no stream, as after a certificate has expired or their host has stopped.
func (o Options) evictRevoked(ctx context.Context) error {
	var changed atomic.Bool
	o.Revocations.OnChange(func() { changed.Store(true) })
	revoked := func(l *statev1.Lease) bool { return l.Identity != "" && o.Revocations.Revoked(l.Identity, nil) }
	return loop.Every(ctx, time.Second, func() {
		if changed.Swap(false) && o.Sessions.Evict(ctx, revoked) != nil {
			changed.Store(true) // the store has its own alarm
		}
	})
}

// removeInactive deletes the remaining records of inactive services once an hour.
func (o Options) removeInactive(ctx context.Context) error {
	return loop.Every(ctx, time.Hour, func() {
		if n, err := o.Plane.Collect(ctx); err != nil && ctx.Err() == nil {
			o.Logger.Warn("cannot remove inactive services", "error", err)
		} else if n > 0 {
			o.Logger.Info("removed inactive services", "services", n)
		}
	})
}
