package rollout

import (
	"fmt"
	"math"
	"slices"

	"github.com/dodona-project/dodona/internal/comparison"
)

// limitAlpha bounds the probability, per step, that a canary within an explicit error limit
// breaches it.
const limitAlpha = 0.002

// limitsErrors reports whether the plan has an absolute error limit. Only the compare gate
// works without one.
func (p Plan) limitsErrors() bool {
	return p.compareGate() < 0 || p.spec.GetMaxErrorPercent() != comparison.NoErrorLimit
}

// minimumPerStep reports whether every step requires min_requests.
func (p Plan) minimumPerStep() bool {
	return p.compareGate() < 0 || p.spec.GetMinRequests() != comparison.NoStepMinimum
}

func (p Plan) hasSequential() bool {
	return slices.ContainsFunc(p.Queries, func(q Query) bool { return q.Provider == sequentialProvider })
}

// explicitLimitsCheck replaces errorCheck for the compare gate. It applies max_error and
// min_requests if they are set. A 0% step has nothing to compare, so the calls that flags send
// to the canary are always checked against the error limit.
func (s State) explicitLimitsCheck(e Evidence) Check {
	failed, limit := rate{e.counts().Errors, e.counts().Requests}, s.Plan.errorLimit()
	c := Check{Name: GateName, Provider: gateProvider, Bound: "no absolute limit", Value: 100 * failed.value(), HasValue: failed.total > 0}
	c = c.with(Pass, "no absolute limit is set; %s requests failed", failed)
	if (s.Plan.limitsErrors() || s.inStep() && s.share() == 0) && !s.Plan.hasSequential() {
		c.Bound = fmt.Sprintf("at most %.4g %% errors", 100*limit)
		c.Detail = fmt.Sprintf("%s requests failed", failed)
		switch {
		case failed.value() <= limit:
			c = checkRecent(c, e.Traffic, failures, limit, "failed")
		case failed.evidenceAbove(limit) >= -math.Log(limitAlpha):
			c = c.with(Breach, "%s requests failed: above %.4g %% (stable: %s)", failed, 100*limit, failures(e.Traffic.Step.Stable))
		default:
			c = c.with(Missing, "undecided: %s requests failed, and the limit is %.4g %%", failed, 100*limit)
		}
		if c.Verdict != Pass && s.Plan.compares() {
			c = s.againstStable(c, e, failures, limit, "failed")
		}
	}
	switch short := s.Plan.Gate.Needs(Counts{Requests: e.Counts.Requests + e.Traffic.canaryOpen.streams()}); {
	case c.Verdict != Pass:
	case short > 0 && s.Plan.minimumPerStep():
		c = c.with(Missing, "requests: have %d, need %d: need %d more", e.Counts.Requests, s.Plan.Gate.needed(), short)
	case s.interrupted && s.last():
		c = c.with(Missing, "no requests reported since the control plane outage")
	}
	return s.waiveAtZero(c)
}
