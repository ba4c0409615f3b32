package verdict

import (
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/release/callstats"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A fault that both variants have is invisible to the comparison. It may be an outage or a
// scanner, or the canary may cause it, through its links or through shared data. The rollout
// holds while it lasts. If it persists, the canary is paused: a symptom that stops without the
// canary, and returns with it, is the canary's.
const (
	// A shared fault raises a symptom's rate by more than sharedMargin, and at least doubles it.
	// It has stopped when at most a third of its increase remains, and has returned at half the margin.
	sharedMargin = 0.1
	// It is suspected after suspectCalls observations, and persists after persistentCalls and
	// persistentSeconds.
	suspectCalls      = 20
	persistentCalls   = 60
	persistentSeconds = 60
	// It is over as soon as the latest endedCalls are normal.
	endedCalls = 30
	// Before that, the normal calls since its latest occurrence show that it has stopped, if they would
	// follow each other with less than stoppedChance otherwise. A pause begins only above doubtfulChance:
	// it would take the credit for the end of an outage, and can wait for the next occurrence.
	stoppedChance  = 0.001
	doubtfulChance = 0.02

	// A pause ignores its first settleSeconds, in which clients still follow the canary's links.
	// It then needs pauseCalls and pauseSeconds, but lasts for at most maxPauseSeconds.
	settleSeconds   = 5
	pauseCalls      = 40
	pauseSeconds    = 15
	maxPauseSeconds = 300
	stoppedZ        = 2

	requiredConfirmations = 2
	maxPauses             = 6

	// observationLifetime is how long the latest calls describe a service, if no others follow.
	observationLifetime = 10 * time.Minute
)

// sharedSymptoms are the errors, which a status shows even before a rollout samples calls.
var sharedSymptoms = []classify.Symptom{classify.Failure, classify.NotFound, classify.ClientError, classify.Denied}

// sharedFault holds the rollout while both variants do badly, and rolls back a canary that the
// pauses have shown to be the cause.
func (in *Input) sharedFault(c Check) (Check, bool) {
	in = in.alike()
	p := in.Plan
	fault, found := in.findSharedFault()
	outage := !in.starvesStable() && in.Traffic.sharedOutage()
	switch {
	case in.Pause.GetActive():
		c.Difference = in.Pause.GetSymptom()
		c.SharedEnded = in.stoppedInPause()
		c = c.with(Missing, "%s gets no traffic for a moment, to see whether it causes the %s on both variants", p.Canary, nounOf(in.Pause.GetSymptom()))
	case found && fault.persists && in.confirmations(fault) >= requiredConfirmations:
		c.Difference = fault.symptom.String()
		return c.with(Breach, "%s; that stopped both times that %s got no traffic; %s", in.describe(fault), p.Canary, p.acceptAdvice()), true
	case outage && in.Traffic.CanaryRecent.FailureRate() == 0:
		c = c.with(Missing, "most requests fail on %s; waiting for a request to %s, to rule out a shared outage", p.Stable, p.Canary)
	case outage:
		c = c.with(Missing, "most requests fail on both %s and %s; waiting for the shared outage to end", p.Canary, p.Stable)
	case found && fault.chanceOfLull < stoppedChance:
		c.SharedEnded = true
		c = c.with(Missing, "the %s have stopped on %s; waiting to see whether they return", nounOf(fault.symptom.String()), p.Stable)
	case found:
		c.Difference = fault.symptom.String()
		c = c.with(Missing, "%s; waiting to see whether %s is the cause", in.describe(fault), p.Canary)
	case in.awaitsRecurrence():
		c.SharedEnded = true
		c = c.with(Missing, "the %s stopped while %s got no traffic; waiting to see whether they return", nounOf(in.Pause.GetSymptom()), p.Canary)
	default:
		return c, false
	}
	c.NoData, c.Shared = true, true
	return c, true
}

// sharedOutage reports whether most of the latest calls failed on stable, and the canary did no
// better. It needs no samples. Abandoned calls count only if the variant [Hangs].
func (t Traffic) sharedOutage() bool {
	stable, _ := t.StableRecent.latest(2 * latestCalls)
	canary, _ := t.CanaryRecent.latest(latestCalls)
	canaryToo := canary.Total == 0 || mostly(canary)
	return stable.Bad >= minBad && mostly(stable) && canaryToo
}

// hasSharedFault reports whether sharedFault applies.
func (in *Input) hasSharedFault() bool {
	_, applies := in.sharedFault(Check{})
	return applies
}

// fault is a symptom that both variants have far more often than stable did before the rollout.
type fault struct {
	probe
	stable, canary callstats.Rate
	persists       bool // it was present throughout a full period
	testable       bool // a pause may still explain it
	chanceOfLull   float64
}

// callsForPause reports whether a pause that begins now could show the fault's cause.
func (f fault) callsForPause() bool {
	return f.persists && f.testable && f.chanceOfLull >= doubtfulChance
}

// fixedByCanary reports whether the canary is clearly free of the symptom, or has it half as often
// as a stable variant that has it in most requests. A pause would then do harm.
func (f fault) fixedByCanary() bool {
	free := f.canary.Value() <= f.usual+sharedMargin/3
	muchBetter := mostly(f.stable) && f.canary.Value() < f.stable.Value()/2
	proven := f.canary.Total >= TrialCalls && callstats.Rates{Canary: f.stable, Stable: f.canary}.Worse(0, passZ)
	return proven && (free || muchBetter)
}

// relievedByCanary reports whether the canary does clearly better, as when stable is overloaded.
func (f fault) relievedByCanary() bool {
	return callstats.Rates{Canary: f.stable, Stable: f.canary}.Worse(sharedMargin, stoppedZ)
}

func nounOf(symptom string) string {
	if symptom == classify.Failure.String() {
		return "failures"
	}
	return symptom + " responses"
}

func (in *Input) describe(f fault) string {
	text := fmt.Sprintf("both variants have %s, in %s recent requests on %s and %s on %s, against %.0f%% before the rollout",
		nounOf(f.symptom.String()), f.canary, in.Plan.Canary, f.stable, in.Plan.Stable, 100*f.usual)
	if route := in.Comparison.WorstRoutes[f.symptom.String()]; route != "" {
		text += ", for example " + route
	}
	return text
}

// sharedProbe returns false for a symptom that the rollout does not watch. Without
// enough calls from before the rollout, nothing shows what is usual, so the canary is never paused.
func (in *Input) sharedProbe(s classify.Symptom) (probe, bool) {
	p, known := newProbe(s, in.Usual, in.Comparison.Accepted)
	// A canary's links can lead to a missing file. Any other error on a route that never works,
	// such as a poller's 401, only shows that its share of the traffic has changed.
	if s != classify.NotFound {
		p.only = in.Traffic.WorkingRoutes
	}
	if s == classify.Failure && len(in.Plan.Spec.GetFailureStatuses()) > 0 {
		return p, false // failures meant something else before the rollout
	}
	return p, known
}

// sinceChange returns the calls that were compared since the rollout began or the last pause
// ended. It returns none if they are all outdated.
func (in *Input) sinceChange(o Observations) Observations {
	since := max(in.firstStepSecond(), in.Pause.GetChangedUnix())
	o = o.where(func(call *statev1.Observation) bool { return call.Compared && call.Second >= since })
	if len(o) > 0 && in.Traffic.Second-o[len(o)-1].Second > int64(observationLifetime.Seconds()) {
		return nil
	}
	return o
}

func (in *Input) findSharedFault() (fault, bool) {
	if in.starvesStable() || in.Fleet.StableDown {
		return fault{}, false
	}
	stable, full := in.sinceChange(in.Traffic.StableCalls).latest(persistentCalls, persistentSeconds)
	canary, _ := in.sinceChange(in.Traffic.CanaryCalls).latest(suspectCalls, persistentSeconds)
	if len(stable) < suspectCalls {
		return fault{}, false
	}
	for _, s := range sharedSymptoms {
		p, watched := in.sharedProbe(s)
		if !watched {
			continue
		}
		f := fault{probe: p, stable: p.rate(stable), canary: p.rate(canary)}
		f.testable = in.Pause.GetCount() < maxPauses && !slices.Contains(in.Pause.GetUnrelated(), s.String())
		increase := max(sharedMargin, p.usual)
		if in.confirmations(f) > 0 {
			increase /= 2
		} else if f.relievedByCanary() {
			f.testable = false
		}
		if f.fixedByCanary() || !p.present(stable[max(0, len(stable)-endedCalls):]) || !p.exceeds(stable, p.usual+increase) {
			continue
		}
		if !p.present(in.Traffic.withoutScanners(stable)) {
			continue
		}
		working := in.Traffic.WorkingRoutes
		if f.testable || p.widespread(stable.onWorkingRoutes(working), working) {
			f.persists = full && p.throughout(stable)
			f.chanceOfLull = p.chanceOfLull(stable)
			return f, true
		}
	}
	return fault{}, false
}

// present reports whether the symptom is noticeably more common than usual.
func (p probe) present(o Observations) bool { return p.rate(o).Value() > p.usual+sharedMargin/3 }

// throughout reports whether each third of the observations has the symptom, unlike after a burst.
func (p probe) throughout(o Observations) bool {
	for third := range slices.Chunk(o, (len(o)+2)/3) {
		if !p.present(third) {
			return false
		}
	}
	return true
}

func (in *Input) confirmations(f fault) uint32 {
	if in.Pause.GetSymptom() != f.symptom.String() {
		return 0
	}
	return in.Pause.GetConfirmations()
}

// awaitsRecurrence reports whether a symptom stopped in the last pause, and the canary has not
// served for two full periods since. One is too short for a symptom that comes in bursts.
func (in *Input) awaitsRecurrence() bool {
	_, full := in.sinceChange(in.Traffic.StableCalls).latest(2*persistentCalls, 2*persistentSeconds)
	expired := in.Traffic.Second-in.Pause.GetChangedUnix() > int64(observationLifetime.Seconds())
	return in.Pause.GetConfirmations() > 0 && !full && !expired
}

// NextPause returns the state of the pause after a tick. The reason is empty unless a pause
// begins or ends.
func (in *Input) NextPause() (next *statev1.CanaryPause, reason string) {
	if !in.Plan.comparisonDecides() {
		return in.Pause, ""
	}
	in = in.alike()
	next = &statev1.CanaryPause{}
	proto.Merge(next, in.Pause)
	if next.Active {
		reason = in.endPause(next)
		if reason == "" {
			return in.Pause, ""
		}
		next.Active = false
		next.ChangedUnix = in.Traffic.Second
		return next, reason
	}
	f, found := in.findSharedFault()
	switch {
	case in.Comparison.Replaced: // a pause gathers evidence that could only warn
	case found && f.callsForPause():
		next.Confirmations = in.confirmations(f)
		next.Symptom = f.symptom.String()
		next.Active = true
		next.ChangedUnix = in.Traffic.Second
		next.Count++
		return next, fmt.Sprintf("%s; %s gets no traffic for a moment, to see whether it is the cause", in.describe(f), in.Plan.Canary)
	case next.Confirmations > 0 && !found && !in.awaitsRecurrence(): // the symptom did not return with the canary
		next.Confirmations = 0
		return next, ""
	}
	return in.Pause, ""
}

// pausedSince returns stable's calls since a Unix second, while the canary had no share.
func (in *Input) pausedSince(second int64) Observations {
	return in.Traffic.StableCalls.where(func(call *statev1.Observation) bool { return !call.Compared && call.Second >= second })
}

// stoppedInPause reports whether stable no longer has the symptom that the active pause tests.
func (in *Input) stoppedInPause() bool {
	p, _ := in.sharedProbe(classify.ParseSymptom(in.Pause.GetSymptom()))
	return p.chanceOfLull(in.Traffic.StableCalls.since(in.Pause.GetChangedUnix()-persistentSeconds)) < stoppedChance
}

// growsInPause returns the tested symptom or Failure, if the active pause has made it clearly more
// common. It returns None otherwise.
func (in *Input) growsInPause(tested classify.Symptom, before Observations) (classify.Symptom, callstats.Rate) {
	began := in.Pause.GetChangedUnix()
	all, settled := in.pausedSince(began), in.pausedSince(began+settleSeconds)
	for _, s := range []classify.Symptom{tested, classify.Failure} {
		p, _ := in.sharedProbe(s) // its usual rate is not required
		rates := callstats.Rates{Canary: p.rate(all), Stable: p.rate(before)}
		lasts := len(settled) >= TrialCalls && p.exceeds(settled, rates.Stable.Value()+sharedMargin)
		if lasts && rates.Worse(sharedMargin/3, stoppedZ) {
			return s, rates.Canary
		}
	}
	return classify.None, callstats.Rate{}
}

// endPause records the result of an active pause and explains it. It returns "" if the pause continues.
func (in *Input) endPause(pause *statev1.CanaryPause) string {
	began, noun := pause.ChangedUnix, nounOf(pause.Symptom)
	p, watched := in.sharedProbe(classify.ParseSymptom(pause.Symptom))
	before, _ := in.Traffic.StableCalls.where(func(call *statev1.Observation) bool { return call.Compared && call.Second <= began }).latest(persistentCalls, persistentSeconds)
	during, enough := in.pausedSince(began+settleSeconds).latest(pauseCalls, pauseSeconds)
	grown, grownRate := in.growsInPause(p.symptom, before)
	rates := callstats.Rates{Canary: p.rate(before), Stable: p.rate(during)}
	overdue := in.Traffic.Second-began > maxPauseSeconds || in.Traffic.Second < began
	cancelled := !watched || in.Fleet.StableDown
	switch {
	case cancelled:
	case grown != classify.None: // stable requires the canary's capacity, so any other pause would do harm too
		pause.Confirmations = 0
		pause.Count = maxPauses
		return fmt.Sprintf("the %s rose to %s requests without %s, so it gets its share again", nounOf(grown.String()), grownRate, in.Plan.Canary)
	case !enough && !overdue:
		return ""
	case len(during) < suspectCalls: // the site is too quiet for another pause to help
		pause.Count = maxPauses
	case rates.Stable.Value() > p.usual+sharedMargin/3 && !rates.Worse(0, stoppedZ):
		pause.Confirmations = 0
		pause.Unrelated = append(pause.Unrelated, pause.Symptom)
		return fmt.Sprintf("the %s continued without %s, in %s requests, so it gets its share again", noun, in.Plan.Canary, rates.Stable)
	case rates.Worse(0, stoppedZ) && rates.Stable.Value()-p.usual <= (rates.Canary.Value()-p.usual)/3:
		pause.Confirmations++
		return fmt.Sprintf("the %s fell to %s requests without %s; it gets its share again, to see whether they return", noun, rates.Stable, in.Plan.Canary)
	}
	pause.Confirmations = 0
	return fmt.Sprintf("the cause of the %s is unknown, so %s gets its share again", noun, in.Plan.Canary)
}
