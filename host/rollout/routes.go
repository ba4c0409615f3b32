package rollout

import (
	"cmp"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strings"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
	"github.com/dodona-project/dodona/sdk/dona/ingress"
)

const (
	routesName = "built-in routes"
	// maxMethods is how many gRPC methods a rollout tracks.
	maxMethods = 100
	// minRouteCalls is how many canary calls a declared route requires, unless the
	// rollout's own minimum is lower.
	minRouteCalls = 20
	// routeAlpha bounds the probability, per rollout, that any route breaches although it is
	// within the limit or no worse than on stable.
	routeAlpha = 0.001
)

// isMethod tells a gRPC method from the name of a declared route.
func isMethod(route string) bool { return strings.HasPrefix(route, "/") }

func ratesOf(c *statev1.VariantCounts) rates {
	return rates{rate{c.GetCanaryErrors(), c.GetCanaryRequests()}, rate{c.GetStableErrors(), c.GetStableRequests()}}
}

func findRoute(routes []*statev1.RouteCounts, name string) *statev1.RouteCounts {
	if at := slices.IndexFunc(routes, func(r *statev1.RouteCounts) bool { return r.GetName() == name }); at >= 0 {
		return routes[at]
	}
	return nil
}

// addToRoutes counts a call for its gRPC method and for its declared route.
func addToRoutes(counts *statev1.StepCounts, spec *donav1.StartRolloutRequest, call *donav1.CallOutcome, outcome rate) {
	name, canary := call.GetRoute(), call.GetVariant() == spec.GetCanaryVariant()
	if isMethod(name) {
		var served uint64
		if call.GetCode() == "OK" {
			served = outcome.total
		}
		if findRoute(counts.Routes, name) != nil || makeRoom(counts, served > 0) {
			addToRoute(counts, name, canary, outcome).Served += served
		}
		name = ingress.MatchRoute(spec.GetRoutes(), http.MethodPost, name)
	}
	if slices.ContainsFunc(spec.GetRoutes(), func(r *donav1.Route) bool { return r.GetName() == name }) {
		addToRoute(counts, name, canary, outcome)
	}
}

func addToRoute(counts *statev1.StepCounts, name string, canary bool, outcome rate) *statev1.RouteCounts {
	r := findRoute(counts.Routes, name)
	if r == nil {
		r = &statev1.RouteCounts{Name: name}
		counts.Routes = append(counts.Routes, r)
	}
	r.Step, r.Total = cmp.Or(r.Step, &statev1.VariantCounts{}), cmp.Or(r.Total, &statev1.VariantCounts{})
	for _, c := range []*statev1.VariantCounts{r.Step, r.Total} {
		if canary {
			c.CanaryRequests, c.CanaryErrors = c.CanaryRequests+outcome.total, c.CanaryErrors+outcome.bad
		} else {
			c.StableRequests, c.StableErrors = c.StableRequests+outcome.total, c.StableErrors+outcome.bad
		}
	}
	return r
}

// makeRoom reports whether a new gRPC method can have a slot, and frees the least used one
// if necessary. A method that was served twice keeps its slot, and one that was served once
// yields only to another served method, so random names displace each other.
func makeRoom(counts *statev1.StepCounts, served bool) bool {
	methods := slices.DeleteFunc(slices.Clone(counts.Routes), func(r *statev1.RouteCounts) bool { return !isMethod(r.GetName()) })
	if len(methods) < maxMethods {
		return true
	}
	calls := func(r *statev1.RouteCounts) uint64 { return r.Total.GetCanaryRequests() + r.Total.GetStableRequests() }
	least := slices.MinFunc(methods, func(a, b *statev1.RouteCounts) int {
		return cmp.Or(cmp.Compare(a.Served, b.Served), cmp.Compare(calls(a), calls(b)))
	})
	if least.Served > 1 || least.Served == 1 && !served {
		return false
	}
	counts.Routes = slices.DeleteFunc(counts.Routes, func(r *statev1.RouteCounts) bool { return r == least })
	return true
}

// evidenceWorse is the log e-value that a route is worse on the canary than on stable. The
// variants are compared within each step: their shares change between steps, so an outage
// of both in a later step would make the canary's totals look worse.
func evidenceWorse(r *statev1.RouteCounts) float64 {
	return max(0, r.GetLogEvidence()+ratesOf(r.GetStep()).evidenceWorse())
}

// routesCheck evaluates every declared route and gRPC method. They share one check, which
// shows the worst verdict.
func (s State) routesCheck(e Evidence) (c Check, applies bool) {
	declared := s.Plan.spec.GetRoutes()
	c = Check{Name: routesName, Provider: gateProvider, Bound: fmt.Sprintf("at most %.4g%% errors, or no worse than stable", 100*s.Plan.errorLimit())}
	var routes []*statev1.RouteCounts
	for _, r := range declared {
		routes = append(routes, cmp.Or(findRoute(e.Traffic.routes, r.GetName()), &statev1.RouteCounts{Name: r.GetName()}))
	}
	// The compare gate checks gRPC methods itself, by client, if their callers report samples.
	compared := !s.Plan.limitsErrors() && s.assessment(e).Sticky
	for _, r := range e.Traffic.routes {
		if isMethod(r.GetName()) && !compared {
			routes = append(routes, r)
		}
	}
	var undecided []string
	for _, r := range routes {
		switch own := s.routeCheck(c, r, e); own.Verdict {
		case Breach:
			return own, true
		case Missing:
			undecided, c.needsBaseline = append(undecided, own.Detail), c.needsBaseline || own.needsBaseline
		}
	}
	if len(undecided) == 0 || !s.last() && !c.needsBaseline {
		return c.with(Pass, "%d of %d routes pass so far", len(declared)-len(undecided), len(declared)), len(declared) > 0
	}
	if len(e.Traffic.routes) == 0 && e.Counts.Requests > 0 {
		undecided = append(undecided, "xDS clients, and SDKs and proxies up to 0.2.0, report no routes")
	}
	return c.with(Missing, "%s", strings.Join(undecided, "; ")), true
}

func (s State) routeCheck(c Check, r *statev1.RouteCounts, e Evidence) Check {
	limit, need := s.Plan.errorLimit(), min(s.Plan.Gate.needed(), minRouteCalls)
	step, all := ratesOf(r.GetStep()), ratesOf(r.GetTotal())
	canary := all.canary
	if step.canary.evidenceAbove(limit) > max(canary.evidenceAbove(limit), holdSurprise) {
		canary = step.canary // it turned bad after many good calls
	}
	// Bonferroni correction: routes and methods each get half of alpha, and a test can start
	// with the rollout, with any step or with its repetition.
	peers := len(s.Plan.spec.GetRoutes())
	if isMethod(r.GetName()) {
		peers = maxMethods
	}
	significant := math.Log(float64(2*peers*(2*len(s.Plan.Steps)+1)) / routeAlpha)
	over := canary.evidenceAbove(limit) >= significant
	likeStable := func(r rates) bool {
		return r.canary.total >= need && r.stable.total >= min(need, minBaseline) && !r.worse(0, passZ)
	}
	sample := rates{canary, all.stable}
	// A method delays a rollout only to complete a comparison that points to a breach.
	comparing := over && s.starvesStable() || s.controlSplit && step.canary.evidenceAbove(limit) > holdSurprise && step.worse(0, passZ)
	switch {
	case canary.total >= need && canary.value() <= limit, likeStable(step):
		c.Verdict = Pass
	case over && (evidenceWorse(r) >= significant || e.fleet.stableDown && !likeStable(sample)):
		c.Value, c.HasValue = 100*canary.value(), true
		c = c.with(Breach, "%s: %s requests failed (limit %.4g%%, stable %s)", r.GetName(), canary, 100*limit, all.stable)
	case likeStable(sample), isMethod(r.GetName()) && !comparing:
		c.Verdict = Pass
	case all.canary.total < need && !over:
		c = c.with(Missing, "%s: %d of %d required requests", r.GetName(), all.canary.total, need)
	default:
		c = c.with(Missing, "%s: %s requests failed (stable %s)", r.GetName(), canary, all.stable)
		c.needsBaseline = over && s.starvesStable()
	}
	return c
}
