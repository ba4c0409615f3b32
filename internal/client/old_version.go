package client

import (
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/dodona-project/dodona/internal/client/inflight"
	"github.com/dodona-project/dodona/internal/client/purpose"
	"github.com/dodona-project/dodona/internal/client/report"
	"github.com/dodona-project/dodona/internal/client/reqkind"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/ingress/routetest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// tryOldVersion sends a client's next attempt to the old version, if the hosts are testing the route
// on which that client has just failed. The request is sent once, like any other.
func (h *hop) tryOldVersion(req *http.Request, pick *Pick) {
	if pick.assigned.use == notSampled {
		return
	}
	s := h.service
	tests := s.ingress.Load().watch.GetTests()
	if len(tests) == 0 || h.belongsToVariant(req) {
		return
	}
	test, isRetry := s.failures.Take(tests, h.clientKey(req), pick.Endpoint.Variant, h.page(req), time.Now())
	target := test.GetWriteVariant()
	if isRetry && reqkind.IsRead(req) {
		target = test.GetReadVariant()
	}
	if target == "" {
		return
	}
	other, found := h.pickVariant(req.Context(), true, func(variant string) bool { return variant == target })
	if !found {
		return
	}
	other.assigned = assignment{visitor: pick.assigned.visitor, use: forMonitoring}
	if isRetry {
		other.assigned.use, h.test = forTest, test
	}
	h.purpose, h.readOnly = purpose.Trial, pick.assigned.use != forComparison
	pick.Cancel()
	*pick = other
}

// belongsToVariant reports whether a request is for a version's own file, or for a lasting connection.
func (h *hop) belongsToVariant(req *http.Request) bool {
	return req.Header.Get("Upgrade") != "" || reqkind.IsSocketIO(req.URL) || h.service.isPageFile(req, reqkind.Of(req))
}

// page names a request as its sample does.
func (h *hop) page(req *http.Request) routetest.Page {
	if kind := contentType(req.Header); isGRPC(kind) || isGRPCWeb(kind) {
		return routetest.Page{Route: req.URL.Path}
	}
	handler, _ := h.handler(req)
	return routetest.Page{Route: classify.Route(req.Method, req.URL.Path), Query: classify.Query(req.URL.RawQuery), Handler: handler}
}

// referrerOf returns the page whose form or script has made a request.
func referrerOf(req *http.Request) routetest.Page {
	followsLink := reqkind.IsRead(req) && !reqkind.Of(req).FromPage
	from, err := url.Parse(req.Referer())
	if followsLink || err != nil || from.Host == "" {
		return routetest.Page{}
	}
	return routetest.Page{Route: classify.Route(http.MethodGet, from.Path), Query: classify.Query(from.RawQuery), Handler: classify.Handler(from.RawQuery)}
}

// noteForTests remembers a client's failure, or the old version's result in a test.
func (a *attempt) noteForTests(result inflight.Result, sample report.Sample) {
	if !sample.Selected || sample.Repetition || result.Class == inflight.Unreported {
		return
	}
	h := a.hop
	symptom := sample.Symptom(result.Code, !a.succeeded(result))
	switch {
	case sample.Test && h.test != nil:
		listed := a.resp != nil && slices.Contains(h.test.Statuses, uint32(a.resp.StatusCode))
		alike := listed || symptom.String() == h.test.Symptom && sample.Redirect != classify.ToOtherSite
		alike = alike || sample.ShapeSymptom() == h.test.Symptom
		h.service.failures.NoteResult(h.test, alike || symptom <= classify.NotFound, time.Now())
		return
	case sample.Test, result.Class == inflight.Abandoned && !a.hung(result):
		return
	case a.foreignAction(), isDeliberate(a.resp):
		return
	}
	outcome := routetest.Failure{
		Client: h.clientKey(a.req), Variant: a.pick.Endpoint.Variant, Page: routetest.Page{Route: sample.Route, Query: sample.Query, Handler: sample.Handler},
		Symptom: symptom, Shape: sample.ShapeSymptom(), Returning: isReturning(sample.Standing), Retried: h.copied, At: time.Now(),
	}
	if (symptom != classify.None || outcome.Shape != "") && a.resp != nil {
		outcome.Status, outcome.Referrer = uint32(a.resp.StatusCode), referrerOf(a.req)
	}
	h.service.failures.Note(outcome)
}

// isDeliberate reports whether a response, which may be nil, comes from a rate limit or a maintenance mode.
func isDeliberate(resp *http.Response) bool {
	if resp == nil {
		return false
	}
	inMaintenance := resp.StatusCode == http.StatusServiceUnavailable && resp.Header.Get("Retry-After") != ""
	return inMaintenance || resp.StatusCode == http.StatusTooManyRequests
}

// testsOnlyReads reports whether visitors may have pages from an old version that must get no writes.
func (s *Service) testsOnlyReads() bool {
	noWrites := func(t *donav1.RouteTest) bool { return t.ReadVariant != t.WriteVariant }
	return slices.ContainsFunc(s.ingress.Load().watch.GetTests(), noWrites)
}

// followWatch forgets the tests that have ended, and names the routes of which the hosts keep only a hash.
func (s *Service) followWatch(watch *donav1.RouteWatch) {
	s.failures.Retain(watch.GetTests())
	for _, route := range s.failures.NewlyNamed(watch.GetUnnamedRoutes()) {
		hash := classify.PrivateRoute(classify.Method(route), classify.Hash(route))
		s.client.opts.Log.Warn("a route looks worse on the new version", "service", s.name, "route", route, "reported_as", hash)
	}
}
