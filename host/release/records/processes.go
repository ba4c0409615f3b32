package records

import (
	"slices"
	"time"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// This file remembers which processes a variant had, because a variant's name can be reused
// for another build. host/delivery and host/release/rollout call it.

// RecordProcesses identifies the processes behind the current endpoints.
func RecordProcesses(endpoints []*statev1.EndpointState, now time.Time) *statev1.Leftovers {
	l := &statev1.Leftovers{RegisteredByMs: now.UnixMilli()}
	for _, e := range endpoints {
		l.InstanceIds = append(l.InstanceIds, e.GetInstanceId())
	}
	slices.Sort(l.InstanceIds)
	return l
}

// HasProcess reports whether an endpoint's process is in l, which may be nil. It prefers the instance
// ID, which stays the same when a process reconnects and changes when it restarts.
func HasProcess(l *statev1.Leftovers, e *statev1.EndpointState) bool {
	if e.GetInstanceId() == 0 {
		return l != nil && e.GetRegisteredMs() <= l.GetRegisteredByMs()
	}
	_, found := slices.BinarySearch(l.GetInstanceIds(), e.GetInstanceId())
	return found
}
