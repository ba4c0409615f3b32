package notify

import (
	"cmp"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/release/summary"
)

// Each crash of a version's only instance causes a failover, with alarms of its own. While an incident
// reports those crashes, only a failover that lasts is news.

const (
	failoverSource = "last_resort"
	// failoverDelay is longer than a restart and the alarm about recent last-resort calls together.
	failoverDelay = 2 * time.Minute
)

// A failoverClock remembers, by service, since when this host has had a failover alarm without interruption.
type failoverClock map[string]time.Time

// briefAmongCrashes returns the keys of the active alarms that must not be announced yet.
func (c *failoverClock) briefAmongCrashes(active alarms, incidents []summary.Incident) map[string]bool {
	next, brief := failoverClock{}, map[string]bool{}
	for key, a := range active {
		if a.Source != failoverSource {
			continue
		}
		next[a.Service] = cmp.Or((*c)[a.Service], time.Now())
		crashing := slices.ContainsFunc(incidents, func(i summary.Incident) bool { return i.Service == a.Service && i.Crashing })
		brief[key] = crashing && time.Since(next[a.Service]) < failoverDelay
	}
	*c = next
	return brief
}
