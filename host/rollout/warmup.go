package rollout

import (
	"time"

	"google.golang.org/protobuf/proto"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A warm-up ends in a breach if, after deadAfter, the canary's last minute has at least
// deadCalls calls and no success.
const (
	deadAfter = 30 * time.Second
	deadCalls = 20
)

// startWarmup is called for each report about the canary. It reports whether that was the
// first one of a rollout with a warm-up.
func startWarmup(counts *statev1.StepCounts, spec *donav1.StartRolloutRequest, wall time.Time) bool {
	if spec.GetWarmupSeconds() == 0 || counts.WarmupEndUnixMs != 0 {
		return false
	}
	counts.WarmupEndUnixMs = wall.Add(seconds(spec.GetWarmupSeconds())).UnixMilli()
	return true
}

// inWarmup reports whether a call began before the warm-up ended.
func inWarmup(counts *statev1.StepCounts, call *donav1.CallOutcome, wall time.Time) bool {
	return min(wall.UnixMilli(), call.GetUnixMs()-int64(call.GetLatencyUs()/1000)) < counts.GetWarmupEndUnixMs()
}

// backdated moves a call that outlasted the warm-up to its last second. Statistics then
// show the call, and the checks' recent windows do not.
func backdated(call *donav1.CallOutcome, counts *statev1.StepCounts) *donav1.CallOutcome {
	if call.GetUnixMs() > counts.GetWarmupEndUnixMs() {
		call = proto.CloneOf(call)
		call.UnixMs = counts.GetWarmupEndUnixMs()
	}
	return call
}

// warmupCheck replaces the built-in checks during the warm-up.
func (s State) warmupCheck(t Traffic) Check {
	c := Check{Name: GateName, Provider: gateProvider, Bound: "some requests succeed during the warm-up"}
	var recent rate
	for _, second := range t.canaryRecent {
		recent = recent.plus(second)
	}
	elapsed := seconds(s.Plan.spec.GetWarmupSeconds()) - t.warmupLeft
	if elapsed >= deadAfter && recent.total >= deadCalls && recent.bad == recent.total && !t.stableRecent.failing() {
		return c.with(Breach, "%s requests failed, %s into the warm-up", recent, elapsed.Round(time.Second))
	}
	return c.with(Missing, "warming up: %s left", t.warmupLeft.Round(time.Second))
}
