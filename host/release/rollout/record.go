package rollout

import (
	"cmp"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/verdict"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// liveIndex lists the services with a live rollout, by the time it began.
const liveIndex = "rollout/live"

const (
	defaultProvider = "prometheus"
	defaultTimeout  = 3 * time.Second
	// keptState is the longest state of a provider that the record keeps, in
	// bytes. A longer one lives in this process only.
	keptState = 1 << 10
)

// When a check runs.
const (
	continuous    = donav1.AnalysisQuery_WHEN_UNSPECIFIED
	eachStep      = donav1.AnalysisQuery_WHEN_EACH_STEP
	beforeTraffic = donav1.AnalysisQuery_WHEN_BEFORE_TRAFFIC
)

func providerOf(q *donav1.AnalysisQuery) string {
	if q.GetProvider() == "" {
		return defaultProvider
	}
	return q.GetProvider()
}

func timeoutOf(q *donav1.AnalysisQuery) time.Duration {
	switch {
	case q.GetTimeoutMs() != 0:
		return time.Duration(q.GetTimeoutMs()) * time.Millisecond
	case q.GetWhen() != continuous:
		return defaultTestTimeout
	}
	return defaultTimeout
}

// asked is query i of a rollout as its provider gets it: what was left out is
// filled in. The spec is not changed.
func asked(spec *donav1.StartRolloutRequest, i int) *donav1.AnalysisQuery {
	q := proto.CloneOf(spec.GetAnalysis()[i])
	q.Provider, q.TimeoutMs = providerOf(q), uint32(timeoutOf(q).Milliseconds())
	q.HasMinValue = hasMin(q)
	if verdict.TestsErrorLimit(q) {
		if q.Config == nil {
			q.Config = &structpb.Struct{}
		}
		if q.Config.Fields == nil {
			q.Config.Fields = map[string]*structpb.Value{}
		}
		q.Config.Fields[verdict.SequentialLimit] = structpb.NewNumberValue(float64(verdict.LimitOf(spec).BasisPoints()) / units.PerPercent)
	}
	return q
}

// stateOf reads a record. A record that no Step can act on is an error: a
// damaged rollout must stand still and not move traffic.
func stateOf(r *statev1.Rollout) (State, error) {
	s := State{
		ID: r.GetId(), Plan: planOf(r.GetSpec()),
		Phase: phaseOf(r.GetState()), PausedFrom: phaseOf(r.GetPausedFrom()),
		Step: int(r.GetStepIndex()), StepStarted: units.FromMS(r.GetStepStartedMs()),
		Dwell:    units.Millis(r.GetDwellMs()),
		LastTick: units.FromMS(r.GetLastTickMs()), GoneSince: units.FromMS(r.GetCanaryGoneSinceMs()),
		Gone:   units.Millis(r.GetCanaryGoneMs()),
		Reason: r.GetReason(), Unverified: r.GetUnverified(),

		unmeasured: units.Millis(r.GetUnmeasuredMs()), stalled: units.Millis(r.GetStalledMs()), timeUp: units.FromMS(r.GetTimeUpMs()),
		awaitingApproval: r.GetAwaitingApproval(), approved: r.GetApproved(),
		controlSplit: r.GetControlSplit(), keepSplit: r.GetKeepSplit(), deferred: phaseOf(r.GetDeferred()),
		crashes: r.GetCrashes(), lastResort: r.GetFallbackVariant(), interrupted: r.GetInterrupted(),
		stepsStarted: r.GetStepsStartedMs(), queryFailures: r.GetQueryFailures(),
		reinstated: r.GetReinstated(), withdrawnShare: r.GetWithdrawnShare(), readyForTests: r.GetReadyForTests(),
		crashesSince: units.FromMS(r.GetCrashesSinceMs()), draw: r.GetDraw(), fullShareFailures: r.GetFullShareFailures(),
		pause: r.GetPause(), usual: r.GetUsual(), cause: causeOf(r),
		capacity: capacityWait{elapsed: units.Millis(r.GetCapacityWaitMs()), seen: int(r.GetCapacitySeen()), expired: r.GetCapacityWaived()},
	}
	switch {
	case s.Phase < Pending || s.Phase > Superseded:
		return s, fmt.Errorf("rollout: record of %s has the unknown state %d", s.ID, r.GetState())
	case s.Phase == Paused && (s.PausedFrom < Pending || s.PausedFrom > Holding):
		return s, fmt.Errorf("rollout: record of %s was paused from the unknown state %d", s.ID, r.GetPausedFrom())
	case s.Step >= len(s.Plan.Steps):
		return s, fmt.Errorf("rollout: record of %s is at step %d of %d", s.ID, s.Step, len(s.Plan.Steps))
	}
	return s, nil
}

// nextRecord is the record after d. What Step does not know of (ids, versions,
// results) is carried over, or begins anew with a new step. old is not changed.
func nextRecord(old *statev1.Rollout, d Decision, counts Counts, wall, now time.Time, revision uint64) *statev1.Rollout {
	r := proto.CloneOf(old)
	n := d.Next
	r.State, r.PausedFrom = n.Phase.proto(), n.PausedFrom.proto()
	r.StepIndex, r.StepStartedMs = uint32(n.Step), units.ToMS(n.StepStarted)
	r.DwellMs, r.LastTickMs = uint64(n.Dwell.Milliseconds()), units.ToMS(n.LastTick)
	r.CanaryGoneSinceMs, r.CanaryGoneMs = units.ToMS(n.GoneSince), uint64(n.Gone.Milliseconds())
	r.Reason, r.Unverified, r.TimeUpMs = n.Reason, n.Unverified, units.ToMS(n.timeUp)
	r.UnmeasuredMs, r.StalledMs = uint64(n.unmeasured.Milliseconds()), uint64(n.stalled.Milliseconds())
	r.AwaitingApproval, r.Approved, r.Interrupted = n.awaitingApproval, n.approved, n.interrupted
	r.ControlSplit, r.KeepSplit, r.Deferred = n.controlSplit, n.keepSplit, n.deferred.proto()
	r.Reinstated, r.WithdrawnShare, r.VerifyAfterUnix = n.reinstated, n.withdrawnShare, 0
	r.Crashes, r.StepsStartedMs, r.QueryFailures = n.crashes, n.stepsStarted, n.queryFailures
	r.CapacityWaitMs, r.CapacitySeen = uint64(n.capacity.elapsed.Milliseconds()), uint32(n.capacity.seen)
	r.CapacityWaived, r.ReadyForTests = n.capacity.expired, n.readyForTests
	r.Draw, r.FullShareFailures, r.CrashesSinceMs = n.draw, n.fullShareFailures, units.ToMS(n.crashesSince)
	r.Pause, r.Cause = n.pause, n.cause.stored(n.Reason)
	if len(d.Checks) > 0 { // otherwise the last evidence stays on display
		r.CanaryRequests, r.CanaryErrors = counts.Requests, counts.Errors
		r.Analysis, r.AnalysisBeganMs, r.BuiltinChecks = nil, nil, nil
		r.BreachDifferences = nil
	}
	if len(d.Checks) > 0 && len(r.AnalysisState) != len(n.Plan.Queries) {
		r.AnalysisState = make([][]byte, len(n.Plan.Queries))
	}
	for i, c := range d.Checks {
		if i >= len(n.Plan.Queries) {
			r.BuiltinChecks = append(r.BuiltinChecks, c.proto())
			if c.Name == verdict.UncaughtName {
				r.BreachDifferences = append(r.BreachDifferences, c.effects.Difference)
			}
			continue
		}
		if !n.Phase.Live() && !c.runningSince.IsZero() {
			c = c.with(c.Verdict, "cancelled, because the rollout ended")
			c.runningSince = time.Time{}
		}
		r.Analysis = append(r.Analysis, c.proto())
		r.BreachDifferences = append(r.BreachDifferences, c.namedDifferences()...)
		r.AnalysisBeganMs = append(r.AnalysisBeganMs, units.ToMS(c.Result.Began))
		// A step that has measured nothing yet keeps the state of the one before.
		if state := c.Result.Took.State; !c.Result.Began.IsZero() {
			if len(state) > keptState {
				state = nil
			}
			r.AnalysisState[i] = state
			if i == n.Plan.resolved.ComparisonQuery() {
				r.Difference, r.SharedFault = c.effects.Difference, c.effects.Shared
				r.SharedFaultEnded = c.effects.SharedEnded
			}
		}
	}
	if d.Event != None {
		r.Transitions++
	}
	if d.NewStep {
		r.StepStartedUnixMs, r.WeightsVersion = wall.UnixMilli(), revision
		r.CanaryRequests, r.CanaryErrors = 0, 0
		r.Analysis, r.AnalysisBeganMs, r.BuiltinChecks = nil, nil, nil
		r.FirstWeightsVersion = cmp.Or(r.FirstWeightsVersion, old.GetWeightsVersion(), revision)
	}
	if r.EndedMs = 0; !n.Phase.Live() {
		r.EndedMs = units.ToMS(now)
	}
	keepVerdict(old, r)
	return r
}
