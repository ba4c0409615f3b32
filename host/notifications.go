package host

import (
	"context"
	"fmt"

	"github.com/dodona-project/dodona/host/internal/notify"
	"github.com/dodona-project/dodona/host/session"
)

// loadReceivers reads notifications.file.
func (h *Host) loadReceivers() (err error) {
	if file := h.config.NotificationsFile; file != "" {
		if h.receivers, err = notify.Load(file); err != nil {
			return wrong("notifications.file", "is invalid:\n%v", err)
		}
	}
	return nil
}

func (h *Host) newNotifier() *notify.Notifier {
	return notify.New(notify.Options{
		Config: h.receivers, Store: h.store, Cluster: h.cluster, HostID: h.id,
		Alarms: &h.alarms, Active: h.activeAlarms, Logger: h.log.Named("notify"), Registerer: h.metrics,
	})
}

// activeAlarms adds mass endpoint failures, which are kept in the store, to the host's own
// alarms. The grace period after a restart is routine and is left out.
func (h *Host) activeAlarms(ctx context.Context) (map[string][]string, error) {
	active := h.alarms.BySource()
	frozen, err := h.sessions.Alarms(ctx)
	for _, a := range frozen {
		subject := "service " + a.Scope
		if a.Scope == session.WholePlane {
			subject = "all services"
		}
		if a.Reason != session.FreezeRestart {
			active["session"] = append(active["session"], fmt.Sprintf("%s: endpoint removals are frozen: %s, %d endpoints retained", subject, a.Reason, a.Held))
		}
	}
	return active, err
}
