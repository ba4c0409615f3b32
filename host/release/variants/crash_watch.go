package variants

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Repeated crashes after a promotion are a suspicion. They are never a proof, because the old version
// does not get the requests that may cause them.

// crashesSincePromotion returns the crashes of a promoted variant. During the steps, max_crashes applies instead.
func (m *Manager) crashesSincePromotion(tx store.ReadTx, l *lineup, r release) (verdict.LateCrashes, error) {
	isPromoted := r.phase == inStandby || r.phase == inBake
	hasCrashed := slices.ContainsFunc(l.crashes.GetCrashes(), func(c *statev1.Crash) bool { return c.Variant == r.Variant })
	if !isPromoted || !hasCrashed {
		return verdict.LateCrashes{}, nil
	}
	promotion, id := l.rollout, l.record(r.Variant).GetRolloutId()
	if id != promotion.GetId() {
		promotion = &statev1.Rollout{}
		if err := records.LoadOptional(tx, records.HistoryKey(l.service, id), promotion); err != nil {
			return verdict.LateCrashes{}, err
		}
	}
	// A service's first variant has no rollout, and a record can drop out of the history.
	sinceMS := cmp.Or(promotion.GetEndedMs(), l.Bake.GetFallbackSinceMs())
	return verdict.CrashesSince(l.crashes, r.Variant, r.Earlier, units.FromMS(sinceMS), m.Heartbeat), nil
}

// warnAboutCrashes adds a warning if a release crashes repeatedly, and keeps its earlier variants meanwhile.
func (s suspicions) warnAboutCrashes(service string, r release, now time.Time) {
	crashes := r.crashes
	if crashes.Repeated.IsZero() {
		return
	}
	c := &statev1.Concern{
		Kind: statev1.Concern_KIND_CRASHES, Variant: r.Variant, Control: r.Earlier[0], Predecessor: r.predecessor, GoBack: new(r.wayBack()),
		Failed: crashes.Count, ControlFailed: crashes.OnOld, Sampled: crashes.Incomplete, Detail: crashes.Cause, LatestUnix: crashes.Latest.Unix(),
	}
	c.Warning = fmt.Sprintf("%s keeps crashing; crashes since its promotion: %d; to go back, run: dona rollout rollback %s --to %s",
		r.Variant, crashes.Count, service, r.wayBack())
	if now.Sub(crashes.Repeated) > verdict.CrashMemory {
		c.EndedUnix = c.LatestUnix
	} else {
		s.keep(r, now)
	}
	s.add(c)
}
