package rollout

import (
	"fmt"
	"time"

	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/verdict"
)

const (
	capacityName = "capacity"
	// maxCapacityWait limits the wait of a rollout that does not require capacity.
	maxCapacityWait = time.Minute
)

// capacityWait tracks whether the canary is still growing.
type capacityWait struct {
	elapsed time.Duration // since an endpoint last arrived
	seen    int           // the most canary endpoints so far
	expired bool          // a step began without its capacity, and later ones do not wait
}

func (w *capacityWait) tick(endpoints int, served time.Duration) {
	if w.elapsed += served; endpoints > w.seen {
		w.seen, w.elapsed = endpoints, 0
	}
}

// requiresCapacity reports whether a step waits for capacity indefinitely. Otherwise it
// waits only while the canary grows, so that one instance can replace several.
func (p Plan) requiresCapacity() bool {
	return p.spec != nil && (p.spec.Auto || p.spec.MinCapacityPercent != nil)
}

// endpointsFor is how many canary endpoints a step requires.
func (p Plan) endpointsFor(step, stableEndpoints int) int {
	wanted := uint64(100)
	if p.spec != nil && p.spec.MinCapacityPercent != nil {
		wanted = uint64(p.spec.GetMinCapacityPercent())
	}
	const whole = 100 * units.FullShare
	return max(1, int((uint64(stableEndpoints)*uint64(p.step(step).GetBasisPoints())*wanted+whole-1)/whole))
}

// capacityCheck reports whether the canary is too small for the step that is about to
// begin or, once the wait has expired, for the current one. The check is MISSING if the
// step has to wait.
func (s State) capacityCheck(e Evidence) (c Check, short bool) {
	step := s.Step
	if s.inStep() && !s.capacity.expired {
		if s.last() || s.timeLeft() > 0 {
			return c, false
		}
		step++
	}
	// The callers in a boundary without the canary add nothing to its load.
	need := s.Plan.endpointsFor(step, e.fleet.StableEndpoints-e.fleet.StableWithoutCanary)
	c = Check{Name: capacityName, Provider: verdict.Provider, Value: float64(e.Endpoints), HasValue: true, Bound: fmt.Sprintf("at least %d endpoints", need)}
	if s.capacity.expired || !s.Plan.requiresCapacity() && s.capacity.elapsed >= min(s.Plan.duration(s.Step), maxCapacityWait) {
		c = c.with(Pass, "continuing with %d of %d endpoints, because no more arrived", e.Endpoints, need)
	} else {
		c = c.with(Missing, "%s has %d of the %d endpoints required for %s%%%s", s.Plan.Canary, e.Endpoints, need, units.Percent(s.Plan.step(step).GetBasisPoints()), e.fleet.StartupNote())
	}
	return c, e.Endpoints > 0 && e.Endpoints < need
}

// awaitCapacity reports whether the next step may begin. If not, the progress deadline may
// have ended the rollout.
func (d *Decision) awaitCapacity(e Evidence, served time.Duration) bool {
	c, short := d.Next.capacityCheck(e)
	switch {
	case !short:
		return true
	case c.Verdict == Pass:
		d.Next.capacity.expired = true
		return true
	case d.Next.Plan.requiresCapacity():
		d.stall(e, served, c.Detail)
	}
	return false
}
