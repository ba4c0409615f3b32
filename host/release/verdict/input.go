package verdict

import (
	"time"

	"github.com/dodona-project/dodona/host/release/callstats"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Input is everything that a rule may read, taken at one instant.
type Input struct {
	Plan Plan
	Progress
	Counts     callstats.Rate // the canary's failures in this step
	Traffic    Traffic
	Fleet      Fleet
	Comparison Comparison // zero unless the gate is Compare
	Rehearsal  Rehearsal
	Now        time.Time

	whole *Input // set by alike
}

// Progress is where a rollout is. Times are of the store's clock.
type Progress struct {
	InStep bool   // a step has begun, and the rollout has not ended
	Step   int    // an index into Plan.Steps
	Share  uint32 // the canary's, in basis points

	FirstStepStarted time.Time
	StepStarted      time.Time
	LastTick         time.Time
	Dwell            time.Duration // spent in this step
	TimeLeft         time.Duration // of the step's duration

	ControlSplit      bool   // the step is being repeated at ControlShare
	FullShareFailures uint32 // how often the canary looked worse while stable had no traffic
	Interrupted       bool   // no host ran for a while, and no call has been reported since
	Draw              *statev1.CohortDraw
	Pause             *statev1.CanaryPause // Share is not affected by it
	Usual             *statev1.Histogram   // stable's calls before the rollout

	Crashes   uint32        // of the canary
	GoneSince time.Time     // when it lost its last eligible endpoint; zero if it has one
	Gone      time.Duration // observed since then
}

// Comparison is the newest result of the compare gate.
type Comparison struct {
	Summary
	Detail string    // the plugin's explanation
	Began  time.Time // when the plugin was called
	Usable bool      // the result is fresh, and has a verdict or is explained by the summary
}

// Sample holds the calls of both variants over the same period. Nil is empty.
type Sample struct{ Canary, Stable *statev1.Histogram }

// measure selects the bad calls of a histogram, such as the failed or the slow ones.
type measure func(*statev1.Histogram) callstats.Rate

func (s Sample) rates(of measure) callstats.Rates {
	return callstats.Rates{Canary: of(s.Canary), Stable: of(s.Stable)}
}

// Traffic is what callers have reported.
type Traffic struct {
	Step Sample // calls that started in this step
	Late Sample // calls that started in an earlier step and ended in this one
	// Calls that ended in the last 3, 10 and 60 seconds of the step.
	Last3, Last10, Last60 Sample

	EarlierStable                *statev1.Histogram // of the earlier steps
	CanaryOpen, StableOpen       OpenCalls
	CanaryRecent, StableRecent   Outcomes                // of the last minute, in any step
	CanarySeconds, StableSeconds []*statev1.Bucket       // their windows, oldest first
	Callers                      []*statev1.CallerCounts // of the canary
	Endpoints                    []*statev1.CallerCounts // of the canary, in all steps
	Routes                       []*statev1.RouteCounts
	WarmupLeft                   time.Duration // 0 before and after the warm-up
	WarmupEnd                    int64         // in Unix time; 0 without one

	CanaryCalls, StableCalls Observations
	WorkingRoutes            []uint32 // hashes of the routes that have had a normal response
	Second                   int64    // the host's wall clock, which the observations use
	PagesWithoutSticky       bool     // browsers load pages through a proxy without sticky sessions

	// These are nil unless boundaries apply. Alike has the same mix of callers and regions for both
	// variants, and Uncompared has the canary's calls whose caller could not have reached stable there.
	Alike      *Traffic
	Uncompared *statev1.Window
}

// Quiet reports whether the canary has had no recent call and has no open stream.
func (t Traffic) Quiet() bool {
	return t.Last10.Canary != nil && t.Last10.Canary.GetRequests() == 0 && t.CanaryOpen.Streams() == 0
}

// OpenCalls are the calls of one variant that are still in flight.
type OpenCalls []*donav1.OpenCalls

// Streams counts the calls whose response has begun.
func (o OpenCalls) Streams() (n uint64) {
	for _, c := range o {
		if c.GetStreaming() {
			n += uint64(c.GetCount())
		}
	}
	return n
}

// Waiting counts the calls that have waited for the endpoint for at least d.
func (o OpenCalls) Waiting(d time.Duration) (n uint64) {
	for _, c := range o {
		if !c.GetStreaming() && c.GetWaitingMs() >= uint64(max(0, d.Milliseconds())) {
			n += uint64(c.GetCount())
		}
	}
	return n
}

// WithLate returns the canary's failures in this step. It includes the late calls if any of
// those failed, since only then can they affect the verdict.
func (t Traffic) WithLate(step callstats.Rate) callstats.Rate {
	if t.Late.Canary.GetErrors() == 0 {
		return step
	}
	return step.Plus(callstats.Failures(t.Late.Canary))
}

func (in *Input) lastStep() bool { return in.Step == len(in.Plan.Steps)-1 }

// starvesStable reports whether stable gets too little traffic to be a baseline.
func (in *Input) starvesStable() bool { return in.Share > MaxComparableShare }

// sendsNothing reports whether the current step has a share of 0%.
func (in *Input) sendsNothing() bool { return in.InStep && in.Share == 0 }
