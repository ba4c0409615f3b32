package host

import (
	"context"
	"fmt"
	"time"

	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/host/session"
	"github.com/dodona-project/dodona/host/snapshot"
)

// activeAlarms adds mass endpoint failures, which are kept in the store, to the host's own
// alarms. The grace period after a restart is routine and is left out.
func (h *Host) activeAlarms(ctx context.Context) (map[string][]alarm.Alarm, error) {
	active := h.alarms.Active()
	frozen, err := h.planes.sessions.Alarms(ctx)
	for _, a := range frozen {
		subject, service := "service "+a.Scope, a.Scope
		if a.Scope == session.WholePlane {
			subject, service = "all services", ""
		}
		if a.Reason != session.FreezeRestart {
			text := fmt.Sprintf("%s: endpoint removals are frozen: %s, %d endpoints retained", subject, a.Reason, a.Held)
			active["session"] = append(active["session"], alarm.Alarm{Source: "session", ID: a.Scope + "/" + a.Reason, Service: service, Text: text})
		}
	}
	return active, err
}

// releaseAlarms has one alarm for each service whose release has an incident.
func releaseAlarms(rollouts *rollout.Controller) (alarms []alarm.Alarm) {
	for _, incident := range rollouts.Incidents() {
		alarms = append(alarms, alarm.Alarm{ID: incident.Service, Service: incident.Service, Text: incident.Text()})
	}
	return alarms
}

const rewindAlarm = "store/rewind"

// alarmRewind reports a sign of lost data until an hour after the last one, or a release.
func (h *Host) alarmRewind(r snapshot.Rewind) {
	h.store.Cluster.NoteRewind()
	h.alarms.RaiseFor(rewindAlarm, fmt.Sprintf("the store may have lost data: a client of %s has seen version %d, the store is at %d; "+
		"such clients ignore changes, so repeat any that were lost, then run dona store release", r.Name, r.Seen, r.Ours), time.Hour)
}
