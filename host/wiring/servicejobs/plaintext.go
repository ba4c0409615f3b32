package servicejobs

import (
	"cmp"
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/service/connections"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/wiring/loop"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// upgradePlaintext reviews each service whose mTLS ports the previous release has opened without an
// admin, and raises an alarm while they stay open. Like upgradeSharing, it keeps running, and gives
// the endpoints time to report their callers again.
func (o Options) upgradePlaintext(ctx context.Context) error {
	var active atomic.Pointer[[]alarm.Alarm]
	active.Store(new([]alarm.Alarm))
	o.Alarms.Poll("plaintext", func() []alarm.Alarm { return *active.Load() })
	services := follow(ctx, o, func(tx store.ReadTx, service string) (*statev1.Connections, bool, error) {
		record, err := connections.Load(tx, service)
		return record, connections.PortsAcceptPlaintext(record) && !record.Plaintext.ByAdmin, err
	})
	var openSince map[string]time.Time
	return loop.Every(ctx, sharingInterval, func() {
		previous := openSince
		openSince = map[string]time.Time{} // after an error, endpoints need their time again
		open, err := services.list(ctx)
		if err != nil {
			return
		}
		var alarms []alarm.Alarm
		for _, record := range open {
			name := record.Service
			if !connections.AwaitsReview(record) {
				alarms = append(alarms, plaintextAlarm(name))
				continue
			}
			openSince[name] = cmp.Or(previous[name], time.Now())
			review := func(tx store.Tx) error { return o.Plane.Connections.Edit(tx, name).ReviewPorts() }
			if time.Since(openSince[name]) >= callersReturn && o.Store.Update(ctx, store.Soft, review) != nil {
				delete(openSince, name)
			}
		}
		active.Store(&alarms)
	})
}

func plaintextAlarm(name string) alarm.Alarm {
	text := fmt.Sprintf("service %s: its mTLS ports admit anyone without a certificate, because it had such a caller before the upgrade; "+
		"enroll the callers that dona status %[1]s lists and run dona policy set %[1]s --plaintext=false, or confirm it with --plaintext=true", name)
	return alarm.Alarm{ID: name, Service: name, Text: text}
}
