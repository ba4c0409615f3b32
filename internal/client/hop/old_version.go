package hop

import (
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/client/hop/purpose"
	"github.com/dodona-project/dodona/internal/client/hop/reqkind"
	"github.com/dodona-project/dodona/internal/client/hop/routetest"
	"github.com/dodona-project/dodona/internal/client/inflight"
	"github.com/dodona-project/dodona/internal/client/report"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// tryOldVersion sends a client's next attempt to the old version, if the hosts are testing the route
// on which that client has just failed. The request is sent once, like any other.
func (h *Hop) tryOldVersion(req *http.Request, pick *client.Pick) {
	if pick.Assigned.Use == client.NotSampled {
		return
	}
	s := h.Service
	tests := h.TestsFor(req, pick.Endpoint)
	if len(tests) == 0 || h.belongsToVariant(req) {
		return
	}
	test, isRetry := s.Failures.Take(tests, h.ClientKey(req), pick.Endpoint.Variant, h.Page(req), time.Now())
	target := test.GetWriteVariant()
	if isRetry && reqkind.IsRead(req) {
		target = test.GetReadVariant()
	}
	if target == "" {
		return
	}
	other, found := h.PickVariant(req.Context(), true, func(variant string) bool { return variant == target })
	if !found {
		return
	}
	other.Assigned = client.Assignment{Visitor: pick.Assigned.Visitor, Use: client.ForMonitoring}
	if isRetry {
		other.Assigned.Use, h.Test = client.ForTest, test
	}
	h.Purpose, h.ReadOnly = purpose.Trial, pick.Assigned.Use != client.ForComparison
	pick.Cancel()
	*pick = other
}

// TestsFor returns the running tests that may send a request to the old version instead of an endpoint.
func (h *Hop) TestsFor(req *http.Request, e decide.Endpoint) []*donav1.RouteTest {
	tests := h.Service.Settings().Watch.GetTests()
	if slices.ContainsFunc(tests, (*donav1.RouteTest).GetOnlyWithoutCredentials) && mayHaveCredentials(req, e) {
		return slices.DeleteFunc(slices.Clone(tests), (*donav1.RouteTest).GetOnlyWithoutCredentials)
	}
	return tests
}

// belongsToVariant reports whether a request is for a version's own file, or for a lasting connection.
func (h *Hop) belongsToVariant(req *http.Request) bool {
	return req.Header.Get("Upgrade") != "" || reqkind.IsSocketIO(req.URL) || h.Service.IsPageFile(req, reqkind.Of(req))
}

// Page names a request as its sample does.
func (h *Hop) Page(req *http.Request) routetest.Page {
	if kind := reqkind.ContentType(req.Header); reqkind.IsGRPC(kind) || reqkind.IsGRPCWeb(kind) {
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
	case sample.Test && h.Test != nil:
		listed := a.Resp != nil && slices.Contains(h.Test.Statuses, uint32(a.Resp.StatusCode))
		alike := listed || symptom.String() == h.Test.Symptom && sample.Redirect != classify.ToOtherSite
		alike = alike || sample.ShapeSymptom() == h.Test.Symptom
		h.Service.Failures.NoteResult(h.Test, alike || symptom <= classify.NotFound, time.Now())
		return
	case sample.Test, result.Class == inflight.Abandoned && !a.hung(result):
		return
	case a.excused(), IsDeliberate(a.Resp):
		return
	}
	outcome := routetest.Failure{
		Client: h.ClientKey(a.Req), Variant: a.Pick.Endpoint.Variant, Page: routetest.Page{Route: sample.Route, Query: sample.Query, Handler: sample.Handler},
		Symptom: symptom, Shape: sample.ShapeSymptom(), Returning: isReturning(sample.Standing), Retried: h.copied, At: time.Now(),
	}
	if (symptom != classify.None || outcome.Shape != "") && a.Resp != nil {
		outcome.Status, outcome.Referrer = uint32(a.Resp.StatusCode), referrerOf(a.Req)
	}
	h.Service.Failures.Note(outcome)
}

// IsDeliberate reports whether a response, which may be nil, comes from a rate limit or a maintenance mode.
func IsDeliberate(resp *http.Response) bool {
	if resp == nil {
		return false
	}
	inMaintenance := resp.StatusCode == http.StatusServiceUnavailable && resp.Header.Get("Retry-After") != ""
	return inMaintenance || resp.StatusCode == http.StatusTooManyRequests
}

// followWatch forgets the tests that have ended, and names the routes of which the hosts keep only a hash.
func (s *Service) followWatch(watch *donav1.RouteWatch) {
	s.Failures.Retain(watch.GetTests())
	for _, route := range s.Failures.NewlyNamed(watch.GetUnnamedRoutes()) {
		hash := classify.PrivateRoute(classify.Method(route), classify.Hash(route))
		s.Client().Options().Log.Warn("a route looks worse on the new version", "service", s.Name(), "route", route, "reported_as", hash)
	}
}

// FailureOf describes a response for which a copy takes the place of the client's retry.
func (h *Hop) FailureOf(req *http.Request, resp *http.Response) routetest.Failure {
	variant := h.Endpoint.Variant
	return routetest.Failure{
		Client: h.ClientKey(req), Variant: variant, Page: h.Page(req), Symptom: classify.Status(resp.StatusCode), Status: uint32(resp.StatusCode),
		Returning: isReturning(h.standing(req, variant)), Retried: true, At: time.Now(),
	}
}
