package verdict

import (
	"fmt"
	"math"
	"math/bits"
	"time"

	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/callstats"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// The threshold and sequential gates keep their released behavior. Add no rules to them.

// limitAlpha bounds the probability, per step, that a canary within the compare gate's
// explicit error limit breaches it.
const limitAlpha = 0.002

// Limit is an absolute limit on the canary's error rate.
type Limit struct {
	MaxErrorPercent uint32 // a rate equal to it passes
	Fraction        uint32 // basis points that are added to MaxErrorPercent
	MinRequests     uint32 // 0 counts as 1
	CountsOnly      bool   // a sequential test evaluates the rate, so only MinRequests applies
}

// LimitOf returns the limit as a request states it.
func LimitOf(spec *donav1.StartRolloutRequest) Limit {
	return Limit{MaxErrorPercent: spec.GetMaxErrorPercent(), Fraction: spec.GetMaxErrorFraction(), MinRequests: spec.GetMinRequests()}
}

// BasisPoints is the highest acceptable error rate.
func (l Limit) BasisPoints() uint32 { return l.MaxErrorPercent*units.PerPercent + l.Fraction }

func (l Limit) minimum() uint64 { return uint64(max(l.MinRequests, 1)) }

// Needs is how many more requests the minimum requires.
func (l Limit) Needs(requests uint64) uint64 { return l.minimum() - min(requests, l.minimum()) }

// Check compares failures with the limit, without rounding. Below the minimum, it is a breach
// only if successes up to the minimum could not bring the rate back within the limit.
func (l Limit) Check(failed callstats.Rate) Check {
	limit := units.Percent(l.BasisPoints())
	c := Check{Name: GateName, Provider: Provider, Bound: fmt.Sprintf("at most %s %% errors", limit)}
	if l.CountsOnly {
		c.Bound = fmt.Sprintf("at least %d requests", l.minimum())
	}
	if failed.Total > 0 {
		c.Value = 100 * float64(failed.Bad) / float64(failed.Total)
		c.HasValue = true
	}
	switch short := l.Needs(failed.Total); {
	case short > 0 && !l.CountsOnly && l.exceeded(failed.Bad, l.minimum()):
		return c.with(Breach, "%s requests failed: above %s %% of the required %d", failed, limit, l.minimum())
	case short > 0:
		return c.with(Missing, "requests: have %d, need %d: need %d more", failed.Total, l.minimum(), short)
	case l.CountsOnly:
		return c.with(Pass, "%s requests failed", failed)
	case l.exceeded(failed.Bad, failed.Total):
		return c.with(Breach, "%s requests failed: above %s %%", failed, limit)
	}
	return c.with(Pass, "%s requests failed: within %s %%", failed, limit)
}

// exceeded multiplies in 128 bits.
func (l Limit) exceeded(errors, requests uint64) bool {
	errorsHigh, errorsLow := bits.Mul64(errors, units.FullShare)
	allowedHigh, allowedLow := bits.Mul64(requests, uint64(l.BasisPoints()))
	return errorsHigh > allowedHigh || errorsHigh == allowedHigh && errorsLow > allowedLow
}

func (in *Input) errorLimit() (Check, bool) {
	if in.Plan.Gate == Compare {
		return in.explainLoadReports(in.explicitLimits()), true
	}
	return in.explainLoadReports(in.thresholdCheck()), true
}

// IdleCheck is the error limit's check while no step is being evaluated.
func (in *Input) IdleCheck() Check {
	if in.Plan.Gate == Compare {
		return in.explicitLimits()
	}
	return in.waiveWithoutTraffic(in.Plan.Limit.Check(in.Traffic.WithLate(in.Counts)))
}

// thresholdCheck applies the error limit to the step, to late calls and to the recent windows.
func (in *Input) thresholdCheck() Check {
	l, limit := in.Plan.Limit, in.Plan.ErrorLimit()
	c := l.Check(in.Counts)
	if withLate := l.Check(in.Traffic.WithLate(in.Counts)); c.Verdict != Breach && withLate.Verdict == Breach {
		c = withLate
	}
	// Streams satisfy the minimum but stay out of the rate, which they would dilute.
	if streams := in.Traffic.CanaryOpen.Streams(); c.Verdict == Missing && streams >= l.Needs(in.Counts.Total) {
		c = c.with(Pass, "%d open streams; %s completed requests failed", streams, in.Counts)
	}
	if c.Verdict == Pass && in.Interrupted {
		c = c.with(Missing, "no requests reported since the control plane outage")
	}
	if c.Verdict == Missing {
		return in.waiveAtZero(c)
	}
	if c.Verdict == Pass {
		c = in.checkRecent(c, callstats.Failures, limit, "failed")
		// Until the step outgrows the window, the sequential test has the same calls.
		if c.Verdict == Breach && l.CountsOnly && in.Now.Sub(in.StepStarted) <= 10*time.Second {
			c.Verdict = Missing
		}
	}
	if c.Verdict != Pass && in.Plan.relativeLimits() {
		c = in.againstStable(c, callstats.Failures, limit, "failed")
	}
	return c
}

// sequentialCheck applies the rollout's settings to the result of the sequential plugin, which
// knows only the absolute limit.
func (in *Input) sequentialCheck(c Check) Check {
	t, limit := in.Traffic, in.Plan.ErrorLimit()
	stableStruggles := callstats.Failures(t.Step.Stable).Value() > limit/2
	if in.starvesStable() {
		stableStruggles = callstats.Failures(t.EarlierStable).Value() > limit/2 && callstats.Failures(t.Step.Canary).Value() > limit/2
	}
	suspect := c.Verdict == Breach || c.NoData && stableStruggles
	if suspect && in.Plan.relativeLimits() {
		c = in.againstStable(c, callstats.Failures, limit, "failed")
	}
	c.NoData = false // an undecided test is still collecting data
	return in.waiveAtZero(in.explainLoadReports(c))
}

// explicitLimits applies max_error and min_requests with the compare gate, if they are set. A 0%
// step has nothing to compare, so the calls that flags send to the canary always have a limit.
func (in *Input) explicitLimits() Check {
	p, failed := in.Plan, in.Traffic.WithLate(in.Counts)
	c := Check{Name: GateName, Provider: Provider, Bound: "no absolute limit", Value: 100 * failed.Value(), HasValue: failed.Total > 0}
	c = c.with(Pass, "no absolute limit is set; %s requests failed", failed)
	limited := !p.noErrorLimit || in.sendsNothing()
	if c.NoLimit = !limited || p.Limit.CountsOnly; !c.NoLimit {
		c = in.explicitErrorLimit(c, failed)
	}
	switch short := p.Limit.Needs(in.Counts.Total + in.Traffic.CanaryOpen.Streams()); {
	case c.Verdict != Pass:
	case short > 0 && !p.noStepMinimum:
		c = c.with(Missing, "requests: have %d, need %d: need %d more", in.Counts.Total, p.Limit.minimum(), short)
	case in.Interrupted && in.lastStep() && in.Rehearsal.Pages == 0:
		c = c.with(Missing, "no requests reported since the control plane outage")
	}
	return in.waiveAtZero(c)
}

func (in *Input) explicitErrorLimit(c Check, failed callstats.Rate) Check {
	limit := in.Plan.ErrorLimit()
	c.Bound = fmt.Sprintf("at most %.4g %% errors", 100*limit)
	c.Detail = fmt.Sprintf("%s requests failed", failed)
	switch {
	case failed.Value() <= limit:
		c = in.checkRecent(c, callstats.Failures, limit, "failed")
	case failed.EvidenceAbove(limit) >= -math.Log(limitAlpha):
		c = c.with(Breach, "%s requests failed: above %.4g %% (stable: %s)", failed, 100*limit, callstats.Failures(in.Traffic.Step.Stable))
	default:
		c = c.with(Missing, "undecided: %s requests failed, and the limit is %.4g %%", failed, 100*limit)
	}
	if c.Verdict != Pass && in.Plan.relativeLimits() {
		c = in.againstStable(c, callstats.Failures, limit, "failed")
	}
	return c
}
