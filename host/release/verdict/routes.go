package verdict

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/host/release/callstats"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	// MaxMethods is how many gRPC methods a rollout tracks.
	MaxMethods = 100
	// minRouteCalls is how many canary calls a declared route requires, unless the rollout's own
	// minimum is lower.
	minRouteCalls = 20
	// routeAlpha bounds the probability, per rollout, that any route breaches although it is
	// within the limit or no worse than on stable.
	routeAlpha = 0.001
)

// IsMethod tells a gRPC method from the name of a declared route.
func IsMethod(route string) bool { return strings.HasPrefix(route, "/") }

// FindRoute returns nil for a route without calls.
func FindRoute(routes []*statev1.RouteCounts, name string) *statev1.RouteCounts {
	if at := slices.IndexFunc(routes, func(r *statev1.RouteCounts) bool { return r.GetName() == name }); at >= 0 {
		return routes[at]
	}
	return nil
}

func ratesOf(c *statev1.VariantCounts) callstats.Rates {
	return callstats.Rates{
		Canary: callstats.Rate{Bad: c.GetCanaryErrors(), Total: c.GetCanaryRequests()},
		Stable: callstats.Rate{Bad: c.GetStableErrors(), Total: c.GetStableRequests()},
	}
}

// RouteEvidence is the log e-value that a route is worse on the canary than on stable. The
// variants are compared within each step: their shares change between steps, so an outage of
// both in a later step would make the canary's totals look worse.
func RouteEvidence(r *statev1.RouteCounts) float64 {
	return max(0, r.GetLogEvidence()+ratesOf(r.GetStep()).EvidenceWorse())
}

// routes evaluates every declared route and gRPC method. They share one check, which shows the
// worst verdict.
func (in *Input) routes() (c Check, applies bool) {
	declared := in.Plan.Spec.GetRoutes()
	c = Check{Name: routesName, Provider: Provider, Bound: fmt.Sprintf("at most %.4g%% errors, or no worse than stable", 100*in.Plan.ErrorLimit())}
	var routes []*statev1.RouteCounts
	for _, r := range declared {
		routes = append(routes, cmp.Or(FindRoute(in.Traffic.Routes, r.GetName()), &statev1.RouteCounts{Name: r.GetName()}))
	}
	// The compare gate checks gRPC methods itself, by client, if their callers report samples.
	compared := in.Plan.noErrorLimit && in.Comparison.Sticky
	for _, r := range in.Traffic.Routes {
		if IsMethod(r.GetName()) && !compared {
			routes = append(routes, r)
		}
	}
	var undecided []string
	for _, r := range routes {
		switch own := in.checkRoute(c, r); own.Verdict {
		case Breach:
			return own, true
		case Missing:
			undecided = append(undecided, own.Detail)
			c.NeedsBaseline = c.NeedsBaseline || own.NeedsBaseline
		}
	}
	if len(undecided) == 0 || !in.lastStep() && !c.NeedsBaseline {
		return c.with(Pass, "%d of %d routes pass so far", len(declared)-len(undecided), len(declared)), len(declared) > 0
	}
	if len(in.Traffic.Routes) == 0 && in.Counts.Total > 0 {
		undecided = append(undecided, "xDS clients report no routes")
	}
	return c.with(Missing, "%s", strings.Join(undecided, "; ")), true
}

// requiredEvidence applies a Bonferroni correction. Routes and methods each get half of
// routeAlpha, and a test can start with the rollout, with any step or with its repetition.
func (p Plan) requiredEvidence(route string) float64 {
	peers := len(p.Spec.GetRoutes())
	if IsMethod(route) {
		peers = MaxMethods
	}
	return math.Log(float64(2*peers*(2*len(p.Steps)+1)) / routeAlpha)
}

func (in *Input) checkRoute(c Check, r *statev1.RouteCounts) Check {
	limit, need := in.Plan.ErrorLimit(), min(in.Plan.Limit.minimum(), minRouteCalls)
	step, all := ratesOf(r.GetStep()), ratesOf(r.GetTotal())
	canary := all.Canary
	if step.Canary.EvidenceAbove(limit) > max(canary.EvidenceAbove(limit), holdSurprise) {
		canary = step.Canary // it turned bad after many good calls
	}
	likeStable := func(r callstats.Rates) bool {
		return r.Canary.Total >= need && r.Stable.Total >= min(need, minBaseline) && !r.Worse(0, passZ)
	}
	required, sample := in.Plan.requiredEvidence(r.GetName()), callstats.Rates{Canary: canary, Stable: all.Stable}
	over := canary.EvidenceAbove(limit) >= required
	worse := RouteEvidence(r) >= required || in.Fleet.StableDown && !likeStable(sample)
	// A method delays a rollout only to complete a comparison that points to a breach.
	suspect := in.ControlSplit && step.Canary.EvidenceAbove(limit) > holdSurprise && step.Worse(0, passZ)
	comparing := over && in.starvesStable() || suspect
	switch {
	case canary.Total >= need && canary.Value() <= limit, likeStable(step):
		c.Verdict = Pass
	case over && worse:
		c.Value = 100 * canary.Value()
		c.HasValue = true
		c = c.with(Breach, "%s: %s requests failed (limit %.4g%%, stable %s)", r.GetName(), canary, 100*limit, all.Stable)
	case likeStable(sample), IsMethod(r.GetName()) && !comparing:
		c.Verdict = Pass
	case all.Canary.Total < need && !over:
		c = c.with(Missing, "%s: %d of %d required requests", r.GetName(), all.Canary.Total, need)
	default:
		c = c.with(Missing, "%s: %s requests failed (stable %s)", r.GetName(), canary, all.Stable)
		c.NeedsBaseline = over && in.starvesStable()
	}
	return c
}
