package verdict

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/dodona-project/dodona/host/release/callstats"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// With a few users, a proof can take a long time. Other suspicions only delay the promotion, but no
// engineer would promote a version with one of these two while stable works. They hold the rollout for
// as long as they last.

const (
	// Each variant's latest accessCalls show whether it refuses its users. It takes minRefusals, and
	// minAccessCalls on stable.
	accessCalls    = 20
	minRefusals    = 4
	minAccessCalls = 4

	// doubtSeconds is how long a canary whose failures have lasted must look no worse than stable.
	doubtSeconds = 30
	// outageMargin is how many seconds longer an outage may last than stable's sampled calls show.
	outageMargin = 10
)

// refusals are the symptoms of a version that has lost its sessions, its routes or its credentials.
var refusals = []classify.Symptom{classify.Denied, classify.Redirect, classify.ClientError, classify.NotFound}

// keepsFailing holds a canary that keeps giving several users server errors, on a route or as a whole.
func (in *Input) keepsFailing(c Check) (Check, bool) {
	if in.Comparison.FailingRoute != "" {
		return in.holdFor(c, in.Comparison.FailingRoute)
	}
	detail := in.describeFailures()
	if detail == "" {
		return c, false
	}
	c.Difference = cmp.Or(c.Difference, classify.Failure.String())
	return in.holdFor(c, detail)
}

// describeFailures returns "" unless the canary fails more than stable does at the same time, even without
// the client that failed most.
func (in *Input) describeFailures() string {
	in = in.alike()
	t, p := in.Traffic, probe{symptom: classify.Failure, accepted: in.Comparison.Accepted}
	if in.Comparison.Replaced || classify.Covers(p.accepted, p.symptom.String()) {
		return ""
	}
	canary := t.CanaryCalls.since(max(in.firstStepSecond(), t.WarmupEnd)).where((*statev1.Observation).GetCompared)
	canary, stable := p.withoutOutages(canary, t.StableCalls)
	period := in.worsePeriod(p, canary, stable)
	if period == nil {
		// One lucky moment must not promote a lasting fault.
		canary, stable = canary.until(t.Second-doubtSeconds), stable.until(t.Second-doubtSeconds)
		period = in.worsePeriod(p, canary, stable)
		if !period.lasts() {
			return ""
		}
	}
	canary, stable = canary.since(period.began()), stable.since(period.began())
	_, users, _ := p.byClient(canary)
	return fmt.Sprintf("%s sampled requests failed on %s, and %s on %s; users affected: %d", p.rate(canary), in.Plan.Canary, p.rate(stable), in.Plan.Stable, users)
}

// withoutOutages omits both variants' calls from the times when stable failed all of its own. Those would
// hide a lower rate of failures that only the canary has.
func (p probe) withoutOutages(canary, stable Observations) (_, _ Observations) {
	var outages []Observations
	from := 0
	for i := 0; i <= len(stable); i++ {
		if i < len(stable) && p.affects(stable[i]) {
			continue
		}
		if _, users, _ := p.byClient(stable[from:i]); users >= minBad {
			outages = append(outages, stable[from:i])
		}
		from = i + 1
	}
	outside := func(call *statev1.Observation) bool {
		return !slices.ContainsFunc(outages, func(o Observations) bool {
			return call.Second >= o[0].Second-outageMargin && call.Second <= o[len(o)-1].Second+outageMargin
		})
	}
	return canary.where(outside), stable.where(outside)
}

// worsePeriod returns the canary's calls since it began to fail more than stable, or nil.
func (in *Input) worsePeriod(p probe, canary, stable Observations) timeline {
	now := in.Traffic.Second
	witnesses, _ := p.withoutWorstClient(canary)
	latestOnStable, _ := stable.latest(persistentCalls, persistentSeconds)
	period := p.sampledCalls(witnesses).failingPeriod(toleranceFor(p.rate(latestOnStable).Value()), now)
	if period == nil || now-period.latestFailure() > int64(maxPause.Seconds()) {
		return nil
	}
	tolerated := toleranceFor(p.rate(stable.since(period.began())).Value())
	if !in.waitsForEvidence() { // the user's own short steps are not extended for a few errors
		tolerated.surprise = clearSurprise
	}
	oneBurst := period.latestFailure()-period.began() < comparison.BurstSeconds
	if oneBurst || !tolerated.exceededBy(period.sum()) {
		return nil
	}
	return period
}

// slower holds a canary whose median has doubled, in any step.
func (in *Input) slower(c Check) (Check, bool) {
	p := in.Plan
	if !in.Comparison.Slower {
		return c, false
	}
	return c.with(Missing, "%s; %s is not promoted while that lasts; %s", c.Detail, p.Canary, p.acceptAdvice()), true
}

// refusesMost holds a canary that refuses most requests of its users.
func (in *Input) refusesMost(c Check) (Check, bool) {
	detail, symptom := in.describeRefusals()
	if detail == "" {
		return c, false
	}
	c.Difference = symptom.String()
	return in.holdFor(c, detail)
}

// keepsFailingUsers reports whether either rule finds a fault.
func (in *Input) keepsFailingUsers() bool {
	refused, _ := in.describeRefusals()
	return in.Comparison.FailingRoute != "" || refused != "" || in.describeFailures() != ""
}

// holdFor applies in the last step and in the evidence step. In the others, a larger share is the faster
// way to a verdict.
func (in *Input) holdFor(c Check, detail string) (Check, bool) {
	p := in.Plan
	switch {
	case !in.lastStep() && !in.gathersEvidence(), in.Fleet.StableDown:
		return c, false
	case in.Dwell < p.Duration(in.Step)+maxEarlyWait:
		return c.waitingFor("checking a possible difference: %s", detail), true
	case in.mayRepeatForControl():
		c.NeedsBaseline = true
		return c.with(Missing, "%s", detail), true
	}
	return c.with(Missing, "a difference is likely, but not proven: %s; %s is not promoted while that lasts; %s", detail, p.Canary, p.acceptAdvice()), true
}

// mayRepeatForControl reports whether the step may be repeated at ControlShare, because nothing else
// can give stable requests. That happens once.
func (in *Input) mayRepeatForControl() bool {
	noControl := in.starvesStable() && !in.Comparison.Testable
	return noControl && in.FullShareFailures == 0 && !in.Fleet.StableDown
}

// describeRefusals returns "" unless the canary refuses most requests of several users, and stable does not.
// If other routes work, the refusals of a single one may be a deliberate restriction.
func (in *Input) describeRefusals() (detail string, symptom classify.Symptom) {
	in = in.alike()
	canary, stable := in.latestAccess(in.Traffic.CanaryCalls), in.latestAccess(in.Traffic.StableCalls)
	stableRefused := len(stable.where(isRefused))
	if len(stable) < minAccessCalls || 4*stableRefused > len(stable) {
		return "", classify.None
	}
	for _, s := range refusals {
		p := probe{symptom: s, accepted: in.Comparison.Accepted}
		_, users, _ := p.byClient(canary)
		rate := p.rate(canary)
		several := rate.Bad >= minRefusals && users > 1
		if !several || classify.Covers(p.accepted, s.String()) || !p.exceeds(canary, mostRate) {
			continue
		}
		worst := mostCommon(canary.where(p.affects), (*statev1.Observation).GetRoute)
		others := p.rate(canary.where(func(call *statev1.Observation) bool { return call.Route != worst }))
		if others.Total == 0 || mostly(others) {
			onStable := callstats.Rate{Bad: uint64(stableRefused), Total: uint64(len(stable))}
			return fmt.Sprintf("%s refuses most requests: %s in %s of its latest, for %d users, against %s on %s",
				in.Plan.Canary, nounOf(s.String()), rate, users, onStable, in.Plan.Stable), s
		}
	}
	return "", classify.None
}

// describeWorseStable returns "" unless stable has begun to fail its users, and fails more of its latest
// requests than the canary has symptoms in. A migration can do that.
func (in *Input) describeWorseStable() string {
	in = in.alike()
	p, watched := in.sharedProbe(classify.Failure)
	allStable, allCanary := in.sinceFirstStep(in.Traffic.StableCalls), in.sinceFirstStep(in.Traffic.CanaryCalls)
	if !watched || in.Comparison.Replaced || !p.present(allStable.last(endedCalls)) {
		return ""
	}
	for _, n := range []int{persistentCalls, suspectCalls} { // the shorter period shows a new fault sooner
		stable, canary := allStable.last(n), allCanary.last(n)
		onCanary := callstats.Rate{Bad: uint64(len(canary.where(hasSymptom))), Total: uint64(len(canary))}
		enough := len(stable) >= suspectCalls && len(canary) >= TrialCalls
		if enough && p.exceeds(stable, max(onCanary.Value(), p.usual+sharedMargin)) {
			return fmt.Sprintf("%s is worse: %s of its latest requests failed, against %s with any symptom on %s", in.Plan.Stable, p.rate(stable), onCanary, in.Plan.Canary)
		}
	}
	return ""
}

func hasSymptom(call *statev1.Observation) bool { return call.Symptom != 0 }

// sinceFirstStep returns the calls of this rollout on routes that are known to work.
func (in *Input) sinceFirstStep(o Observations) Observations {
	return o.onWorkingRoutes(in.Traffic.WorkingRoutes).since(in.firstStepSecond())
}

// firstStepSecond returns when the first step began, by the clock of the observations.
func (in *Input) firstStepSecond() int64 {
	return in.Traffic.Second - int64(in.Now.Sub(in.FirstStepStarted).Seconds())
}

func isRefused(call *statev1.Observation) bool {
	return slices.ContainsFunc(refusals, func(s classify.Symptom) bool { return call.Symptom == StoredSymptom(s) })
}

// latestAccess returns the latest calls of this rollout that show whether a variant admits its users. They
// do not expire, because users who are refused stop trying.
func (in *Input) latestAccess(o Observations) Observations {
	return in.sinceFirstStep(o).where((*statev1.Observation).GetShowsAccess).last(accessCalls)
}
