package host

import (
	"context"
	"fmt"
	"time"

	"github.com/dodona-project/dodona/host/session"
	"github.com/dodona-project/dodona/host/snapshot"
)

// activeAlarms adds mass endpoint failures, which are kept in the store, to the host's own
// alarms. The grace period after a restart is routine and is left out.
func (h *Host) activeAlarms(ctx context.Context) (map[string][]string, error) {
	active := h.alarms.BySource()
	frozen, err := h.planes.sessions.Alarms(ctx)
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

// alarmRewind reports a sign of lost data until an hour after the last one.
func (h *Host) alarmRewind(r snapshot.Rewind) {
	h.alarms.RaiseFor("store/rewind",
		fmt.Sprintf("the store may have lost data: a client of %s has seen version %d, the store is at %d", r.Name, r.Seen, r.Ours), time.Hour)
}
