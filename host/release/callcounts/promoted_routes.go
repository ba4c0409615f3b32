package callcounts

import (
	"cmp"
	"slices"

	"github.com/dodona-project/dodona/host/release/callstats"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// The sampled calls after a promotion are counted by route, only for display. The counts are part of the
// release's outcomes, which each report updates anyway, and which last as long as the old version.

const (
	countedRoutes = 64
	shownRoutes   = 16
	// A path that few clients use may be private, so it is stored as a hash until it has this many.
	namingClients = 5
	// namingRequests replaces namingClients for callers whose clients cannot be told apart.
	namingRequests = 20
	// failureWeight keeps a rarely used route in the table if it fails.
	failureWeight = 100
)

// countPromotedRoutes adds sampled calls to a release that has been promoted.
func countPromotedRoutes(release *statev1.ReleaseOutcomes, sampled []*donav1.CallOutcome) {
	if len(release.Earlier) == 0 {
		return
	}
	release.PromotedRoutes = cmp.Or(release.PromotedRoutes, &statev1.PromotedRoutes{Replaced: release.Earlier[0]})
	table, statuses := release.PromotedRoutes, StatusesOf(release.Settings)
	for _, call := range sampled {
		sample, canary := call.GetSample(), call.GetVariant() == release.Variant
		otherVariant := !canary && call.GetVariant() != table.Replaced
		if otherVariant || sample.GetUncounted() || sample.GetRoute() == "" {
			continue
		}
		route := promotedRoute(table, sample.GetRoute())
		counts := &route.Stable
		if canary {
			counts = &route.Canary
		}
		if len(*counts) <= int(classify.None) {
			*counts = make([]uint64, classify.None+1)
		}
		(*counts)[statuses.symptom(call)]++
		nameIfShared(route, sample)
	}
}

// promotedRoute finds or adds a route. In a full table, it replaces the least important one.
func promotedRoute(table *statev1.PromotedRoutes, name string) *statev1.PromotedRoute {
	hash := classify.Hash(name)
	if at := slices.IndexFunc(table.Routes, func(r *statev1.PromotedRoute) bool { return r.Hash == hash }); at >= 0 {
		return table.Routes[at]
	}
	if len(table.Routes) >= countedRoutes {
		// Of equals, that is the oldest, so that a new route has time to be used again.
		least := slices.MinFunc(table.Routes, func(a, b *statev1.PromotedRoute) int { return cmp.Compare(importance(a), importance(b)) })
		table.Routes = slices.DeleteFunc(table.Routes, func(r *statev1.PromotedRoute) bool { return r == least })
	}
	route := &statev1.PromotedRoute{Hash: hash, Name: classify.PrivateRoute(classify.Method(name), hash)}
	table.Routes = append(table.Routes, route)
	return route
}

func nameIfShared(route *statev1.PromotedRoute, sample *donav1.CallSample) {
	name, client := sample.GetRoute(), classify.Client(sample)
	if route.Name == name {
		return
	}
	if !slices.Contains(route.Clients, client) {
		route.Clients = append(route.Clients, client)
	}
	shared := sample.GetSharedRoute() || len(route.Clients) >= namingClients
	busy := client == 0 && callstats.Total(route.Canary) >= namingRequests
	if shared || busy || name == classify.Method(name)+" /" {
		route.Name, route.Clients, route.Named = name, nil, true
	}
}

// importance is 0 for the paths of a scanner, which are rejected and have no other user.
func importance(route *statev1.PromotedRoute) (sum uint64) {
	for symptom, n := range route.Canary {
		switch classify.Symptom(symptom) {
		case classify.Failure:
			sum += failureWeight * n
		case classify.NotFound, classify.ClientError, classify.Denied:
			if route.Named {
				sum += n
			}
		default:
			sum += n
		}
	}
	return sum
}

// describePromotedRoutes returns the most important routes, without client hashes.
func describePromotedRoutes(release *statev1.ReleaseOutcomes) (described []*donav1.ComparedTraffic) {
	routes := slices.DeleteFunc(slices.Clone(release.PromotedRoutes.GetRoutes()), func(r *statev1.PromotedRoute) bool { return importance(r) == 0 })
	slices.SortStableFunc(routes, func(a, b *statev1.PromotedRoute) int { return cmp.Compare(importance(b), importance(a)) })
	for _, route := range routes[:min(len(routes), shownRoutes)] {
		name := route.Name
		inWarnings := func(l *statev1.OutcomeLog) bool { return l.Route == route.Hash && l.Public }
		if at := slices.IndexFunc(release.Logs, inWarnings); at >= 0 && !route.Named {
			name = release.Logs[at].Name
		}
		described = append(described, &donav1.ComparedTraffic{Route: name, Canary: cohortBySymptom(route.Canary), Stable: cohortBySymptom(route.Stable)})
	}
	return described
}

func cohortBySymptom(counts []uint64) *donav1.Cohort {
	c := &donav1.Cohort{Requests: callstats.Total(counts)}
	for symptom, n := range counts[:min(len(counts), int(classify.None))] {
		if n > 0 {
			c.Symptoms = append(c.Symptoms, &donav1.SymptomCount{Symptom: classify.Symptom(symptom).String(), Requests: n})
		}
	}
	return c
}

// keepPromotedRoutes copies the routes of a release whose outcomes are being deleted.
func keepPromotedRoutes(tx store.Tx, service string, release *statev1.ReleaseOutcomes) error {
	if release.PromotedRoutes == nil {
		return nil
	}
	p, err := LoadPromoted(tx, service, release.Id)
	if err != nil || p == nil || p.Variant() != release.Variant {
		return err
	}
	p.stored.Routes = describePromotedRoutes(release)
	return p.save(tx)
}
