package verdict

import (
	"time"

	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/callstats"
)

// A warm-up ends in a breach if, after deadAfter, the canary's last minute has at least
// deadCalls calls and no success.
const (
	deadAfter = 30 * time.Second
	deadCalls = 20
)

func (in *Input) warmup() (Check, bool) {
	t := in.Traffic
	c := Check{Name: GateName, Provider: Provider, Bound: "some requests succeed during the warm-up"}
	var recent callstats.Rate
	for _, second := range t.CanaryRecent {
		recent = recent.Plus(second)
	}
	elapsed := units.Seconds(in.Plan.Spec.GetWarmupSeconds()) - t.WarmupLeft
	dead := elapsed >= deadAfter && recent.Total >= deadCalls && recent.Bad == recent.Total
	if dead && !t.StableRecent.Broken() {
		return c.with(Breach, "%s requests failed, %s into the warm-up", recent, elapsed.Round(time.Second)), true
	}
	return c.with(Missing, "warming up: %s left", t.WarmupLeft.Round(time.Second)), true
}
