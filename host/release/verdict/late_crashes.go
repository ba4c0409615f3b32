package verdict

import (
	"cmp"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/internal/text"
	"github.com/dodona-project/dodona/host/internal/units"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	// MaxLoggedCrashes is how many crashes are kept per service.
	MaxLoggedCrashes = 256
	// CrashMemory is how soon an endpoint must crash again for that to be a repetition.
	CrashMemory = time.Hour
)

// LateCrashes describes the crashes of a variant since its promotion.
type LateCrashes struct {
	Count      uint32
	OnOld      uint32 // of the earlier variants in the same time
	Incomplete bool   // the log may have dropped some
	Latest     time.Time
	Cause      string // the latest known one, such as an exit status
	// Repeated is the latest time that one endpoint crashed again, or zero. One crash each on several
	// endpoints is also what a restart of the fleet looks like, if only health checks observe it.
	Repeated time.Time
}

// CrashesSince reads a service's crash log. It omits a crash that an earlier variant shares, as when a
// dependency fails. It also omits a lost connection until another process has taken the endpoint's ID,
// because a scale-down or an outage of the hosts causes those too.
func CrashesSince(log *statev1.Crashes, variant string, earlier []string, since time.Time, heartbeat time.Duration) (found LateCrashes) {
	var own, old []*statev1.Crash
	for _, crash := range log.GetCrashes() {
		switch {
		case crash.GetInstanceId() != 0, crash.GetAtMs() < units.ToMS(since):
		case crash.GetVariant() == variant:
			own = append(own, crash)
		case slices.Contains(earlier, crash.GetVariant()):
			old = append(old, crash)
		}
	}
	found.OnOld = uint32(len(old))
	if all := log.GetCrashes(); len(all) >= MaxLoggedCrashes {
		found.Incomplete = all[0].GetAtMs() > units.ToMS(since)
	}
	previous := map[string]time.Time{}
	for _, crash := range own {
		at := units.FromMS(crash.GetAtMs())
		coincides := func(other *statev1.Crash) bool {
			return units.FromMS(other.GetAtMs()).Sub(at).Abs() <= goneBeats*heartbeat
		}
		if slices.ContainsFunc(old, coincides) {
			continue
		}
		if before, known := previous[crash.GetEndpointId()]; known && at.Sub(before) <= CrashMemory {
			found.Repeated = at
		}
		previous[crash.GetEndpointId()] = at
		found.Count++
		found.Latest = at
		found.Cause = cmp.Or(text.Line(crash.GetDetail()), found.Cause)
	}
	return found
}
