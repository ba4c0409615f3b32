package comparison

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// failuresPerRegression is how many of a client's retries count. It is below provingFailures, so
// one user who keeps mistyping a password proves nothing.
const failuresPerRegression = 3

// summarizeLedger adds the failed and the untested routes.
func (r Recorder) summarizeLedger(c *donav1.Comparison) {
	l := ledger{r.Ledger}
	for _, row := range rowsOf(l.GetPages()) {
		if row.has(flagRoute) && row.count(colServed) > 0 && !row.has(flagCanaryTried) {
			c.UntestedRoutes++
		}
	}
	for _, s := range l.GetSuspects() {
		moved := columnOfRoute(s.Counts) == colRedirected && s.Counts.GetRedirect() == classify.WithinSite && r.hasMoved(s.Route)
		works := l.rowOf(s).worksOnCanary() && !l.failsInPlaceOfContent(s)
		if moved || works || !l.hasWorked(s) {
			continue
		}
		failed := l.summarize(s)
		failed.Route = classify.Page(r.nameOf(s), s.Query)
		if !classify.Covers(r.Accepted, failed.Symptom+":"+failed.Route) {
			c.FailedRoutes = append(c.FailedRoutes, failed)
		}
	}
}

func columnOfRoute(f *donav1.FailedRoute) int {
	return columnOf(classify.ParseSymptom(f.GetSymptom()), f.GetRedirect() == classify.ToLocalhost)
}

func (l ledger) rowOf(s *statev1.SuspectRoute) ledgerRow {
	return lookUp(l.Pages, combine(s.Route, s.Query))
}

func (l ledger) clientRowOf(s *statev1.SuspectRoute, client *statev1.SuspectRoute_Client) ledgerRow {
	return lookUp(l.ClientPages, combine(combine(s.Route, s.Query), client.Hash))
}

// failsInPlaceOfContent reports whether a client keeps getting server errors for a page that stable
// has served to it. That the canary redirects other clients, such as to a login, is then no excuse.
func (l ledger) failsInPlaceOfContent(s *statev1.SuspectRoute) bool {
	if columnOfRoute(s.Counts) != colFailed || isWrite(s.Method) {
		return false
	}
	return slices.ContainsFunc(s.Clients, func(client *statev1.SuspectRoute_Client) bool {
		return client.Failures >= doubtFailures && l.clientRowOf(s, client).count(colServed) > 0
	})
}

// hasWorked reports whether stable has ever done better on a suspect's page.
func (l ledger) hasWorked(s *statev1.SuspectRoute) bool {
	return workedIn(l.rowOf(s), columnOfRoute(s.Counts))
}

func workedIn(row ledgerRow, column int) bool {
	better, _ := row.onStable(column)
	return better > 0 || row.has(flagWorkedBefore) && column != colRedirected
}

func (l ledger) summarize(s *statev1.SuspectRoute) *donav1.FailedRoute {
	f, row, column := proto.CloneOf(s.Counts), l.rowOf(s), columnOfRoute(s.Counts)
	f.StableSuccesses, f.StableFailures = row.onStable(column)
	// Any client can make stable reject requests, which explains no server error.
	onlyRejects := column == colFailed && f.StableFailures < outageFailures
	keepsFailing := row.failedLast(outageFailures) && !onlyRejects
	usuallyFails := row.failedLast(1) && f.StableFailures > f.StableSuccesses
	f.StableFailing = keepsFailing || usuallyFails
	for _, client := range s.Clients {
		own := l.clientRowOf(s, client)
		better, alike := own.onStable(column)
		worked := workedIn(own, column)
		if !worked && alike >= min(client.Failures, provingFailures) { // the fault follows the client
			f.SharedFailures = min(f.Failures, f.SharedFailures+client.Failures)
			continue
		}
		f.Clients++
		if worked && !own.failedLast(1) && 4*alike <= better {
			f.RegressedClients++
			f.RegressedFailures += min(client.Failures, failuresPerRegression*max(client.Regressions, 1))
		}
	}
	return f
}

// nameOf returns the private name of a route that few visitors have used.
func (r Recorder) nameOf(s *statev1.SuspectRoute) string {
	names := []string{s.Method + " /"}
	for _, route := range slices.Concat(r.Routes, r.RejectedRoutes) {
		names = append(names, route.Counts.Route)
	}
	for _, name := range names {
		if classify.Hash(name) == s.Route {
			return name
		}
	}
	return classify.PrivateRoute(s.Method, s.Route)
}
