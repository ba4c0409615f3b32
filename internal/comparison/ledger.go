package comparison

import (
	"cmp"
	"math/bits"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// The ledger records, by hash, which routes and pages have worked on each variant. For a page that
// the canary has never served, it keeps the failures as a suspect. See certain.go for the verdict.
const (
	maxSuspects       = 64
	maxSuspectClients = 8

	// wholeRoute is the query of the row that covers all pages of a route, and noQuery that of the
	// page without a query.
	wholeRoute = 0
	noQuery    = classify.NoQuery

	// An outage has outageFailures among the last eight requests for pages that had worked, the
	// latest within outageTime.
	outageFailures = 3
	outageTime     = time.Minute

	// A row's rank is the service's request count at its last use. The ranks of writes, and of the
	// pages that a suspect depends on, are higher by keepRequests, so that a crawler cannot evict them.
	keepRequests = 1 << 20
)

type ledger struct{ *statev1.RouteLedger }

// An entry is a call as the ledger sees it.
type entry struct {
	Call
	route, query uint32
	column       int
	rank         uint32
	unixMS       int64
	cold         bool // the canary may still be starting
	optional     bool // the canary does not have to serve it
}

func (e entry) page() uint32 { return combine(e.route, e.query) }

func isWrite(method string) bool {
	return slices.Contains([]string{"POST", "PUT", "PATCH", "DELETE"}, method)
}

// addToLedger records a call for its route and, if the route has queries, for its page.
func (r Recorder) addToLedger(call Call, now time.Time) {
	if r.Ledger == nil {
		r.Ledger = &statev1.RouteLedger{}
	}
	if call.Route == "" || call.Sample.GetForeignAsset() || call.Code == "429" {
		return
	}
	l := ledger{r.Ledger}
	e := entry{
		Call: call, route: classify.Hash(call.Route), column: columnOf(call.Symptom, call.Sample.GetRedirect() == classify.ToLocalhost),
		rank: uint32(requestsOf(r.All.Counts)), unixMS: now.UnixMilli(), cold: now.Sub(time.UnixMilli(r.FirstCanaryUnixMs)) < coldTime,
	}
	// A scanner or a scraper must not decide what a release has to serve.
	fromStranger := call.Sample.GetAnonymousRead() || classify.IsHidden(call.Route)
	e.optional = fromStranger && e.column != colFailed || r.accepts(call, call.page())
	write := isWrite(classify.Method(call.Route))
	if write && e.column == colRedirected && call.Sample.GetRedirect() == classify.WithinSite {
		e.column = colServed // the usual response to a form
	}
	if write && e.column == colServed {
		e.rank += keepRequests
	}
	route := touch(&l.Pages, maxPageRows, e.route, e.rank)
	route[colFlags] |= flagRoute
	if call.Sample.GetQuery() != 0 {
		route[colFlags] |= flagHasQueries
	}
	hasQueries := route.has(flagHasQueries)
	finest := e
	if hasQueries {
		finest.query = cmp.Or(call.Sample.GetQuery(), noQuery)
	}
	l.watchForOutage(finest)
	l.add(e)
	if hasQueries {
		l.add(finest)
	}
}

// watchForOutage follows the requests that are expected to succeed.
func (l ledger) watchForOutage(e entry) {
	if e.servedByCanary() && !lookUp(l.Pages, e.page()).has(flagCanaryServed) {
		return
	}
	l.RecentFailures <<= 1
	if e.column == colFailed {
		l.RecentFailures |= 1
		l.FailedUnixMs = e.unixMS
	}
}

func (l ledger) inOutage(unixMS int64) bool {
	return bits.OnesCount8(uint8(l.RecentFailures)) >= outageFailures && unixMS-l.FailedUnixMs < outageTime.Milliseconds()
}

func (l ledger) add(e entry) {
	row := touch(&l.Pages, maxPageRows, e.page(), e.rank)
	if !e.servedByCanary() {
		l.addStable(e, row)
		return
	}
	row[colFlags] |= flagCanaryTried
	// A proxy takes most redirects for successes, so its history says nothing about those.
	redirected := e.column != colRejected && strings.HasPrefix(e.Code, "3")
	if e.Sample.GetWorksOnStable() && !redirected {
		row[colFlags] |= flagWorkedBefore
	}
	switch {
	case e.column == colServed:
		row[colFlags] |= flagCanaryServed
	case e.column == colRedirected && e.Sample.GetRedirect() == classify.ToOtherSite:
		row[colFlags] |= flagCanaryLeftSite
	case e.column == colRedirected:
		row[colFlags] |= flagCanaryRedirected
	}
	if row.has(flagCanaryServed) {
		l.Suspects = slices.DeleteFunc(l.Suspects, e.isPageOf)
	} else if !e.optional {
		l.addFailure(e, e.Sample.GetWorkedForClient() && !redirected)
	}
}

func (e entry) isPageOf(s *statev1.SuspectRoute) bool {
	return s.Route == e.route && s.Query == e.query
}

func (l ledger) addStable(e entry, row ledgerRow) {
	row.addStable(e.column)
	if row.has(flagCanaryServed) {
		return
	}
	own := touch(&l.ClientPages, maxClientRows, combine(e.page(), e.person()), e.rank)
	own.addStable(e.column)
	if row.failedLast(1) {
		own[colFlags] &^= flagFreshSuccess
		return
	}
	own[colFlags] |= flagFreshSuccess
	for _, s := range l.Suspects {
		s.StableServed = s.StableServed || e.isPageOf(s)
	}
}

func (l ledger) addFailure(e entry, workedForClient bool) {
	s := l.suspect(e)
	n := s.Counts
	n.Code, n.Redirect, n.LastUnixMs = e.Code, e.Sample.GetRedirect(), e.unixMS
	n.Failures++
	if l.hasWorked(s) {
		e.rank += keepRequests
		touch(&l.Pages, maxPageRows, e.page(), e.rank)
	}
	afterStable := s.StableServed && !lookUp(l.Pages, e.page()).failedLast(1)
	s.StableServed = false
	n.Interleaved = n.Interleaved || afterStable
	if e.column == colFailed && !afterStable && l.inOutage(e.unixMS) {
		n.SharedFailures++
		return
	}
	if e.column == colFailed && e.cold && !isApplicationError(e.Code) {
		n.ColdFailures++
		return
	}
	own := touch(&l.ClientPages, maxClientRows, combine(e.page(), e.person()), e.rank)
	if workedForClient && !own.has(flagWorkedBefore|flagCanaryTried) {
		own[colFlags] |= flagWorkedBefore | flagFreshSuccess
	}
	addClientFailure(s, e.person(), own.has(flagFreshSuccess))
	own[colFlags] &^= flagFreshSuccess
	own[colFlags] |= flagCanaryTried
}

// isApplicationError distinguishes an exception from the responses of a process that is not ready.
func isApplicationError(code string) bool {
	return slices.Contains([]string{"500", "501", "Internal", "Unknown", "Unimplemented"}, code)
}

// addClientFailure keeps the clients with a regression when the list is full.
func addClientFailure(s *statev1.SuspectRoute, hash uint32, regression bool) {
	at := slices.IndexFunc(s.Clients, func(c *statev1.SuspectRoute_Client) bool { return c.Hash == hash })
	if at < 0 {
		slices.SortStableFunc(s.Clients, func(a, b *statev1.SuspectRoute_Client) int { return cmp.Compare(b.Regressions, a.Regressions) })
		at = min(len(s.Clients), maxSuspectClients-1)
		s.Clients = append(s.Clients[:at], &statev1.SuspectRoute_Client{Hash: hash})
	}
	s.Clients[at].Failures++
	if regression {
		s.Clients[at].Regressions++
	}
}

// suspect finds or adds the suspect for a failure. In a full list, it replaces the oldest of the weakest.
func (l ledger) suspect(e entry) *statev1.SuspectRoute {
	for _, s := range l.Suspects {
		if e.isPageOf(s) && s.Counts.GetSymptom() == e.Symptom.String() {
			return s
		}
	}
	if len(l.Suspects) >= maxSuspects {
		weakest := slices.MinFunc(l.Suspects, func(a, b *statev1.SuspectRoute) int { return cmp.Compare(l.strength(a), l.strength(b)) })
		l.Suspects = slices.DeleteFunc(l.Suspects, func(s *statev1.SuspectRoute) bool { return s == weakest })
	}
	s := &statev1.SuspectRoute{
		Route: e.route, Query: e.query, Method: classify.Method(e.Route),
		Counts: &donav1.FailedRoute{Symptom: e.Symptom.String(), FirstUnixMs: e.unixMS},
	}
	l.Suspects = append(l.Suspects, s)
	return s
}

// strength ranks a server error above other symptoms, and a page that has worked above both.
func (l ledger) strength(s *statev1.SuspectRoute) uint32 {
	strength := min(s.Counts.GetFailures(), provingFailures)
	if columnOfRoute(s.Counts) == colFailed {
		strength += provingFailures
	}
	if l.hasWorked(s) {
		strength += 2 * provingFailures
	}
	return strength
}

// addOpinions records how stable responded to the copies of a route's requests.
func (l ledger) addOpinions(o *donav1.RouteOpinions) {
	if row := lookUp(l.GetPages(), classify.Hash(o.Route)); row != nil && o.Differed > 0 {
		row.addStable(colServed)
	}
	for _, s := range l.GetSuspects() {
		otherPage := o.Query != wholeRoute && s.Query != wholeRoute && s.Query != o.Query
		if s.Route != classify.Hash(o.Route) || otherPage {
			continue
		}
		agreed := o.StableFailed
		if columnOfRoute(s.Counts) != colFailed {
			agreed = o.Agreed - min(o.Agreed, o.StableFailed)
		}
		s.Counts.SharedFailures = min(s.Counts.Failures, s.Counts.SharedFailures+uint32(agreed))
	}
}
