package callcounts

import (
	"cmp"
	"net/http"
	"slices"

	"github.com/dodona-project/dodona/host/release/callstats"
	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/internal/routing/ingressrule"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// addToRoutes counts a call for its gRPC method and for its declared route.
func addToRoutes(counts *statev1.StepCounts, spec *donav1.StartRolloutRequest, call *donav1.CallOutcome, outcome callstats.Rate) {
	name, canary := call.GetRoute(), call.GetVariant() == spec.GetCanaryVariant()
	if verdict.IsMethod(name) {
		var served uint64
		if call.GetCode() == "OK" {
			served = outcome.Total
		}
		if verdict.FindRoute(counts.Routes, name) != nil || freeSlot(counts, served > 0) {
			addToRoute(counts, name, canary, outcome).Served += served
		}
		name = ingressrule.MatchRoute(spec.GetRoutes(), http.MethodPost, name)
	}
	if slices.ContainsFunc(spec.GetRoutes(), func(r *donav1.Route) bool { return r.GetName() == name }) {
		addToRoute(counts, name, canary, outcome)
	}
}

func addToRoute(counts *statev1.StepCounts, name string, canary bool, outcome callstats.Rate) *statev1.RouteCounts {
	r := verdict.FindRoute(counts.Routes, name)
	if r == nil {
		r = &statev1.RouteCounts{Name: name}
		counts.Routes = append(counts.Routes, r)
	}
	r.Step = cmp.Or(r.Step, &statev1.VariantCounts{})
	r.Total = cmp.Or(r.Total, &statev1.VariantCounts{})
	for _, c := range []*statev1.VariantCounts{r.Step, r.Total} {
		if canary {
			c.CanaryRequests += outcome.Total
			c.CanaryErrors += outcome.Bad
		} else {
			c.StableRequests += outcome.Total
			c.StableErrors += outcome.Bad
		}
	}
	return r
}

// freeSlot reports whether a new gRPC method can have a slot, and frees the least used one if
// necessary. A method that was served twice keeps its slot, and one that was served once yields
// only to another served method, so random names displace each other.
func freeSlot(counts *statev1.StepCounts, served bool) bool {
	methods := slices.DeleteFunc(slices.Clone(counts.Routes), func(r *statev1.RouteCounts) bool { return !verdict.IsMethod(r.GetName()) })
	if len(methods) < verdict.MaxMethods {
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
