package comparison

import (
	"cmp"
	"hash/fnv"
	"slices"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	// The busiest routes keep their place. As many other routes compete for one.
	busiestRoutes         = 32
	busiestRejectedRoutes = 16

	// A route's popularity grows by clientPopularity for each client in each draw, and by 1 for a
	// request without a unit. It is tested from namedPopularity on, or once each variant has had
	// testedRequests. Its name also requires namedVisitors, because a path that few use may be private.
	clientPopularity = 4
	namedVisitors    = 5
	namedPopularity  = namedVisitors * clientPopularity
	testedRequests   = 10
)

// route returns the state of a call's route, or nil if it has none. Routes that have only had
// 4xx responses are in a separate list, so that scanners do not displace the real ones.
func (r Recorder) route(call Call) *statev1.TrafficState {
	if call.Route == "" {
		return nil
	}
	h := fnv.New64a()
	h.Write([]byte(call.Route))
	hash := h.Sum64()
	matches := func(t *statev1.TrafficState) bool { return t.RouteHash == hash }
	if i := slices.IndexFunc(r.Routes, matches); i >= 0 {
		return r.Routes[i]
	}
	rejected := call.Symptom == classify.NotFound || call.Symptom == classify.ClientError || call.Symptom == classify.Denied
	known := slices.IndexFunc(r.RejectedRoutes, matches)
	if rejected && known >= 0 {
		return r.RejectedRoutes[known]
	}
	route := newTraffic()
	route.RouteHash = hash
	if rejected {
		r.RejectedRoutes = admit(r.RejectedRoutes, busiestRejectedRoutes, route)
		return route
	}
	if known >= 0 {
		route = r.RejectedRoutes[known]
		r.RejectedRoutes = slices.Delete(r.RejectedRoutes, known, known+1)
	}
	r.Routes = admit(r.Routes, busiestRoutes, route)
	return route
}

// admit adds a route to a list. In a full list, it replaces the least recently used route that
// is not among the busiest.
func admit(routes []*statev1.TrafficState, busiest int, route *statev1.TrafficState) []*statev1.TrafficState {
	if len(routes) < 2*busiest {
		return append(routes, route)
	}
	oldest := slices.MinFunc(routes[busiest:], func(a, b *statev1.TrafficState) int { return cmp.Compare(a.LastUsed, b.LastUsed) })
	routes[slices.Index(routes, oldest)] = route
	return routes
}

func (r Recorder) notePopularity(route *statev1.TrafficState, call Call) {
	route.LastUsed = requestsOf(r.All.Counts)
	if call.Client == 0 {
		route.Popularity++
	} else if !tracksClient(route, call.Client) {
		route.Popularity += clientPopularity
	}
}

// nameRoute makes a route part of the comparison, under its private name until enough people use it.
func nameRoute(route *statev1.TrafficState, name string) {
	counts := route.Counts
	popular := route.Popularity >= namedPopularity
	tested := popular || min(counts.Canary.Requests, counts.Stable.Requests) >= testedRequests
	method := classify.Method(name)
	switch {
	case !tested, counts.Route == name:
	case name == method+" /", popular && hasManyVisitors(route):
		counts.Route = name
	case counts.Route == "":
		counts.Route = classify.PrivateRoute(method, classify.Hash(name))
	}
}

// hasManyVisitors counts a person once, also after a new draw.
func hasManyVisitors(route *statev1.TrafficState) bool {
	people := map[string]bool{}
	for table := route.Visitors; len(table) >= visitorRowLen; table = table[visitorRowLen:] {
		people[string(table[:hashLen])] = true
	}
	return len(people) >= namedVisitors || !hasAllVisitors(route)
}

func sortByPopularity(routes []*statev1.TrafficState) {
	slices.SortStableFunc(routes, func(a, b *statev1.TrafficState) int { return cmp.Compare(b.Popularity, a.Popularity) })
}
