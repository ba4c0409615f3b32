package servicejobs

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/release/callerhealth"
	"github.com/dodona-project/dodona/host/residency/callerledger"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/service/sharing"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/wiring/loop"
)

const (
	sharingInterval = time.Second
	// callersReturn is how long an open TCP service waits for its rule. Running callers reconnect to
	// a restarted host within that time, and so are recorded even if the store had lost them.
	callersReturn = 30 * time.Second
)

// upgradeSharing gives a rule to each TCP service that the previous release has left open, and raises
// an alarm while that rule admits everyone. It keeps running, because a host of that release can
// create more. What fails is repeated; the store has its own alarm.
func (o Options) upgradeSharing(ctx context.Context) error {
	var active atomic.Pointer[[]alarm.Alarm]
	active.Store(new([]alarm.Alarm))
	o.Alarms.Poll("sharing", func() []alarm.Alarm { return *active.Load() })
	services := o.followTCPServices(ctx)
	var openSince map[string]time.Time
	return loop.Every(ctx, sharingInterval, func() {
		previous := openSince
		openSince = map[string]time.Time{} // after an error, callers need their time again
		all, err := services.list(ctx)
		if err != nil {
			return
		}
		var alarms []alarm.Alarm
		for _, access := range all {
			name := access.Service
			if access.OpenByUpgrade() {
				alarms = append(alarms, openAlarm(name))
			}
			if access.AwaitsUpgrade() {
				openSince[name] = cmp.Or(previous[name], time.Now())
			}
			due := !access.AwaitsUpgrade() || time.Since(openSince[name]) >= callersReturn
			if due && !access.Stored && o.storeRule(ctx, access) != nil {
				delete(openSince, name)
			}
		}
		active.Store(&alarms)
	})
}

func openAlarm(name string) alarm.Alarm {
	text := fmt.Sprintf("service %s: every service may call this TCP service, because the upgrade could not name its callers; list them with dona share set %[1]s --consumer A,B", name)
	return alarm.Alarm{ID: name, Service: name, Text: text}
}

func (o Options) storeRule(ctx context.Context, access sharing.Access) error {
	sharer := service.NewSharer(o.Plane)
	if !access.AwaitsUpgrade() {
		return sharer.Upgrade(ctx, access.Service, nil)
	}
	var callers []string
	err := o.Store.View(ctx, func(tx store.ReadTx) error {
		watching, watchingErr := callerledger.ListWatching(tx, access.Service)
		reporting, err := callerhealth.RecentCallers(tx, access.Service)
		callers = slices.Concat(watching, reporting)
		return cmp.Or(watchingErr, err)
	})
	if err != nil {
		return err
	}
	return sharer.Upgrade(ctx, access.Service, callers)
}
