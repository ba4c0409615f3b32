package verdict

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/host/release/callstats"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// The comparison counts clients, so it may need long to see that one large client or a few small ones
// are failing. These rules count requests instead. A canary that fails over comparison.FailureLimit of
// them, unlike stable, keeps its share in any step, and a significant excess rolls it back. A written
// max_error replaces both rules.
const (
	// limitSeconds is the period in which the limit applies.
	limitSeconds = 60
	// limitSurprise keeps stable's usual failures from holding a step by chance. It takes one failure
	// in 20 calls if stable has none.
	limitSurprise = 3
	// minStableRate is assumed for a stable variant without failures.
	minStableRate = 0.001

	// A service with only streams breaches at minFailedOpens failures on the canary, if stable has
	// minStableStreams open and the streams come from minStreamClients.
	minFailedOpens   = 20
	minStableStreams = 10
	minStreamClients = 10
)

// failureProbe returns false if the limit does not apply.
func (in *Input) failureProbe() (_ probe, applies bool) {
	p := probe{symptom: classify.Failure, accepted: in.Comparison.Accepted}
	return p, in.Plan.noErrorLimit && !classify.Covers(p.accepted, p.symptom.String())
}

// failsTooOften holds the step while the canary is over the limit.
func (in *Input) failsTooOften(c Check) (Check, bool) {
	r, exceeded := in.alike().overLimit()
	if !exceeded {
		return c, false
	}
	p := in.Plan
	c.Difference = cmp.Or(c.Difference, classify.Failure.String())
	detail := fmt.Sprintf("%s recent requests failed on %s, and %s on %s", r.Canary, p.Canary, r.Stable, p.Stable)
	if in.Dwell < p.Duration(in.Step)+maxEarlyWait {
		return c.waitingFor("checking a possible difference: %s", detail), true
	}
	c.NeedsBaseline = in.starvesStable() && !in.awaitsTest()
	return in.limitRepetitions(c.with(Missing, "%s; its share does not grow while over %.0f%% fail", detail, 100*comparison.FailureLimit)), true
}

// overLimit reports whether the canary's recent failures exceed the limit, and stable's do not explain them.
func (in *Input) overLimit() (r callstats.Rates, exceeded bool) {
	p, applies := in.failureProbe()
	if !applies || in.Comparison.Replaced || in.Fleet.StableDown {
		return r, false
	}
	t := in.Traffic
	canary := in.recentFailures(p)
	stable := failuresSince(t.StableSeconds, t.Second-limitSeconds)
	r = callstats.Rates{Canary: canary.sum(), Stable: stable.sum()}
	if r.Stable.Total < minBaseline || in.starvesStable() {
		r.Stable = r.Stable.Plus(callstats.Failures(t.EarlierStable))
	}
	usual := max(r.Stable.Value(), stable.rateDuring(canary), minStableRate)
	aboveStable := usual <= comparison.FailureLimit || r.Canary.Value() > usual+comparison.FailureLimit
	unexplained := aboveStable && r.Canary.Surprise(usual) >= limitSurprise
	return r, r.Canary.Value() > comparison.FailureLimit && unexplained && !canary.isEndedBurst(t.Second)
}

// recentFailures returns the canary's latest calls. It uses the samples if some failures must be left out:
// those that are accepted, and those of the clients that stable fails too.
func (in *Input) recentFailures(p probe) timeline {
	t := in.Traffic
	since := max(t.Second-limitSeconds, in.firstStepSecond(), t.WarmupEnd+1)
	sampled := t.CanaryCalls.since(since)
	own := sampled.where(func(call *statev1.Observation) bool {
		return call.Client == 0 || !mostly(p.rate(t.StableCalls.of(call.Client)))
	})
	acceptsSome := slices.ContainsFunc(p.accepted, func(difference string) bool { return strings.HasPrefix(difference, p.symptom.String()+":") })
	if acceptsSome || p.rate(own).Bad < p.rate(sampled).Bad {
		return p.sampledCalls(own)
	}
	return failuresSince(t.CanarySeconds, since)
}

func failuresSince(buckets []*statev1.Bucket, second int64) (calls timeline) {
	for _, b := range slices.Backward(buckets) {
		if b.GetSecond() >= second {
			calls = append(calls, timedCalls{b.GetSecond(), callstats.Failures(b.GetCalls())})
		}
	}
	return calls
}

// rateDuring is the failure rate around the times of another variant's calls. The plain rate understates a
// shared outage, if that variant had more of the traffic during it than afterwards.
func (t timeline) rateDuring(other timeline) float64 {
	var expected float64
	for _, theirs := range other {
		var nearby callstats.Rate
		for _, own := range t {
			if max(own.second-theirs.second, theirs.second-own.second) <= comparison.BurstSeconds/2 {
				nearby = nearby.Plus(own.Rate)
			}
		}
		expected += nearby.Value() * float64(theirs.Total)
	}
	return expected / float64(max(other.sum().Total, 1))
}

// of returns the calls of one client.
func (o Observations) of(client uint32) Observations {
	return o.where(func(call *statev1.Observation) bool { return call.Client == client })
}

// isEndedBurst reports whether one stall or a cold start explains the failures, and the variant has served since.
func (t timeline) isEndedBurst(now int64) bool {
	burst, later := t.worstBurst(comparison.BurstSeconds)
	if len(burst) == 0 {
		return false
	}
	all, failed := t.sum(), burst.sum()
	rest := callstats.Rate{Bad: all.Bad - failed.Bad, Total: all.Total - failed.Total}
	ended := now-burst[0].second >= int64(comparison.BurstWait.Seconds()) && later.sum().Total >= TrialCalls
	return ended && rest.Value() <= comparison.FailureLimit/2
}

// failsUntriedClient reports whether one sticky client keeps the canary over the limit, and stable has not
// served it lately. A new draw may move it there.
func (in *Input) failsUntriedClient() bool {
	in = in.alike()
	p, _ := in.failureProbe()
	t := in.Traffic
	failed := t.CanaryCalls.since(t.Second - int64(drawTime.Seconds())).where(p.affects)
	worst := mostCommon(failed, (*statev1.Observation).GetClient)
	dominates := worst != 0 && len(failed.of(worst)) >= minBad && 2*len(failed.of(worst)) > len(failed)
	_, exceeded := in.overLimit()
	return exceeded && dominates && len(t.StableCalls.since(t.Second-limitSeconds).of(worst)) == 0
}

// failsMoreRequests rolls back for an excess of failures that the plugin cannot prove.
func (in *Input) failsMoreRequests(c Check) (Check, bool) {
	p, applies := in.failureProbe()
	if !applies {
		return c, false
	}
	detail := cmp.Or(in.describeFailedOpens(), in.alike().describeOwnControls(p))
	if detail == "" {
		return c, false
	}
	c.Difference = p.symptom.String()
	return c.with(Breach, "%s", detail), true
}

// describeOwnControls compares both variants for the clients that stable has served between their failures
// on the canary. Those are their own control, however few they are. It returns "" without a proof.
func (in *Input) describeOwnControls(p probe) string {
	t := in.Traffic
	canary, stable := t.CanaryCalls.since(max(in.firstStepSecond(), t.WarmupEnd)), t.StableCalls
	var r callstats.Rates
	seen, users := map[uint32]bool{0: true}, 0
	for _, call := range canary.where(p.affects) {
		if seen[call.Client] {
			continue
		}
		seen[call.Client] = true
		own := canary.of(call.Client)
		failed := own.where(p.affects)
		if len(failed) < 2*minBad {
			continue
		}
		between := stable.of(call.Client).since(failed[minBad-1].Second + 1).until(failed[len(failed)-minBad].Second - 1)
		if len(between) > 0 {
			r.Canary = r.Canary.Plus(p.rate(own))
			r.Stable = r.Stable.Plus(callstats.Rate{Bad: uint64(len(between.where(hasSymptom))), Total: uint64(len(between))})
			users++
		}
	}
	if !r.Worse(comparison.FailureLimit, 0) || r.Surprise() < breachSurprise {
		return ""
	}
	return fmt.Sprintf("%s sampled requests failed on %s, and %s of the same users on %s; users affected: %d; %s",
		r.Canary, in.Plan.Canary, r.Stable, in.Plan.Stable, users, in.Plan.acceptAdvice())
}

// describeFailedOpens covers a service that has only long-lived streams, such as WebSockets. A stream has
// no outcome until it ends, so the plugin sees no calls to stable. It returns "" without a proof.
func (in *Input) describeFailedOpens() string {
	t := in.Traffic
	canary, stable := callstats.Failures(t.Step.Canary), callstats.Failures(t.Step.Stable)
	canary.Total += t.CanaryOpen.Streams()
	fewClients := in.Comparison.Sticky && in.Comparison.Clients < minStreamClients
	switch {
	case stable.Total >= minBaseline: // the plugin decides
		return ""
	case in.Share > ControlShare, fewClients: // stable may lack failures by chance
		return ""
	case canary.Bad < minFailedOpens, canary.Value() <= comparison.FailureLimit:
		return ""
	case stable.Bad > 0, t.StableOpen.Streams() < minStableStreams:
		return ""
	}
	return fmt.Sprintf("%d requests failed on %s, while %s has %d open streams and no failure",
		canary.Bad, in.Plan.Canary, in.Plan.Stable, t.StableOpen.Streams())
}
