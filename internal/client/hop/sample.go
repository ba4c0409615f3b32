package hop

import (
	"bytes"
	"io"
	"net/http"
	"net/url"

	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/client/hop/graphql"
	"github.com/dodona-project/dodona/internal/client/hop/reqkind"
	"github.com/dodona-project/dodona/internal/client/inflight"
	"github.com/dodona-project/dodona/internal/client/report"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// keepOperation reads the body of a small GraphQL request, and returns the body to send.
func (h *Hop) keepOperation(req *http.Request) (_ io.ReadCloser, err error) {
	mayRead := h.Inbound != nil || inMemory(req)
	if !mayRead || !HasSmallBody(req) || !graphql.IsRequest(req) {
		return req.Body, nil
	}
	h.graphQLBody, err = h.ReadBody(req)
	return io.NopCloser(bytes.NewReader(h.graphQLBody)), err
}

// operation identifies a request's GraphQL operation, and returns the rest of its query.
func (h *Hop) operation(req *http.Request) (name string, hash uint32, query string) {
	if name, hash = graphql.Operation(h.graphQLBody); hash != 0 {
		return name, hash, req.URL.RawQuery
	}
	return graphql.OperationInURL(req)
}

// handler returns CallSample.handler and CallSample.operation.
//
// A page is the sum of the hashes of its query and its handler. For an operation in a URL, the handler
// cancels the variables in that sum. The query's own hash keeps them, because stored accept lists
// name such pages by it.
func (h *Hop) handler(req *http.Request) (hash uint32, operation string) {
	operation, hash, rest := h.operation(req)
	query := req.URL.RawQuery
	parameters := classify.Handler(query)
	switch {
	case rest == query:
		return hash + parameters, operation
	case parameters != 0: // accepted names include these too, so the sum must not change
		return parameters, operation
	}
	return hash + classify.Query(rest) - classify.Query(query), operation
}

// reportUncounted reports an attempt that is evidence about its route, but not part of the statistics.
// The result is that of [client.Call.ReportUncounted].
func (e *Exchange) reportUncounted(result inflight.Result, sample report.Sample) (isCall bool) {
	leftDuringResponse := result.Class == inflight.Abandoned && e.Resp != nil
	return !leftDuringResponse && e.Pick.ReportUncounted(result, e.succeeded(result), sample)
}

// EndUncounted ends the pick of an attempt that is evidence about its route, but not part of the statistics.
func (e *Exchange) EndUncounted(result inflight.Result, sample report.Sample) {
	if e.reportUncounted(result, sample) {
		e.Pick.Cancel()
	} else {
		e.Pick.Discard()
	}
}

func (a *attempt) hung(result inflight.Result) bool {
	return result.Class == inflight.Abandoned && result.Latency >= classify.MinHang && a.Resp == nil
}

func (e *Exchange) succeeded(result inflight.Result) bool {
	return result.Class == inflight.Succeeded && !e.status.Failure
}

// sample returns the details of an HTTP exchange, or the zero Sample unless it is selected.
// complete means that the whole body was read.
func (a *attempt) sample(complete bool) (s report.Sample) {
	graphQLErrors, shapes := a.inspect(complete)
	switch {
	case !a.preselected:
		s = a.Pick.Sample(a.call.Route)
	case a.selected && a.Pick.Assigned.Use != client.NotSampled:
		s = a.Pick.Assigned.Sample("")
	}
	if !s.Selected {
		return s
	}
	s.GraphQLErrors, s.Shapes = graphQLErrors, shapes
	a.describeClient(&s)
	if a.method == "" {
		a.describeHTTP(&s, complete)
	}
	if hooks := a.hop.Hooks; hooks != nil {
		return hooks.Describe(&a.Exchange, s)
	}
	return s
}

func (a *attempt) describeClient(s *report.Sample) {
	s.Standing, s.Credentials = a.hop.standing(a.Req, a.Pick.Endpoint.Variant), hasCredentials(a.Req)
	kind := reqkind.Of(a.Req)
	loadsPage := kind.Page && reqkind.IsRead(a.Req)
	s.OwnPage = loadsPage || !kind.Page && !kind.FromPage // no form or script has sent it
	mayBeRefused := a.Resp != nil && (a.Resp.StatusCode >= http.StatusBadRequest || a.IsGRPC())
	s.WithoutCredentials = mayBeRefused && !mayHaveCredentials(a.Req, a.Pick.Endpoint)
}

// mayHaveCredentials also counts the identity of a service that calls over mTLS. A proxy's identity says
// nothing about a browser.
func mayHaveCredentials(req *http.Request, to decide.Endpoint) bool {
	kind := reqkind.Of(req)
	mayBeService := to.MTLS && !kind.Page && !kind.FromPage
	return mayBeService || reqkind.MayHaveCredentials(req)
}

func (a *attempt) describeHTTP(s *report.Sample, complete bool) {
	s.Route = classify.Route(a.Req.Method, a.Req.URL.Path)
	s.Query = classify.Query(a.Req.URL.RawQuery)
	s.Handler, s.Operation = a.hop.handler(a.Req)
	s.AnonymousRead = a.hop.IsAnonymousRead(a.Req) && !a.servesOperation()
	service := a.hop.Service
	s.SharedRoute = service.Settings().Rehearsal != nil && service.SharedRoutes.Works(s.Route)
	if a.Resp != nil {
		a.describeResponse(s, complete)
	}
}

func (a *attempt) describeResponse(s *report.Sample, complete bool) {
	h, req, status := a.hop, a.Req, a.Resp.StatusCode
	kind := a.Kind()
	switch {
	case kind.Missing(a.Resp):
		s.Missing = status == http.StatusOK
		s.ForeignAsset = h.Service.IsPageFile(req, kind)
	case status == http.StatusNotFound:
		s.ForeignAsset = h.Service.IsPageFile(req, kind)
	case status == http.StatusOK:
		s.Empty = complete && expectsBody(req) && !a.received.Load()
	case classify.Status(status) == classify.Redirect:
		var target *url.URL
		s.Redirect, target = redirectOf(&a.out, a.Resp)
		if s.Redirect == classify.WithinSite {
			s.RedirectRoute = classify.Hash(classify.Route(http.MethodGet, target.Path))
		}
	}
}

// redirectOf classifies the response to an outbound request. The target is nil unless it is a
// valid redirect.
func redirectOf(req *http.Request, resp *http.Response) (kind donav1.RedirectKind, target *url.URL) {
	from := reqkind.SiteOf(req)
	from.Path, from.RawQuery = req.URL.Path, req.URL.RawQuery
	target = classify.RedirectTarget(&from, resp)
	if target == nil {
		return kind, nil
	}
	return classify.KindOfRedirect(&from, target, safeMethod(req.Method)), target
}

// IsAnonymousRead reports whether anybody could have sent a request, such as a scraper.
func (h *Hop) IsAnonymousRead(req *http.Request) bool {
	identified := req.Header.Get("Cookie") != "" || hasCredentials(req)
	return reqkind.IsRead(req) && h.anonymous() && !identified
}

// servesOperation reports whether an endpoint has handled a GraphQL operation in a URL, instead of
// turning its client away. A scanner does not guess those, so they count as they do with POST.
func (a *attempt) servesOperation() bool {
	if _, hash, _ := graphql.OperationInURL(a.Req); hash == 0 {
		return false
	}
	if a.Resp == nil {
		return true
	}
	symptom := classify.Status(a.Resp.StatusCode)
	return symptom != classify.Denied && symptom != classify.Redirect && a.Resp.StatusCode != http.StatusTooManyRequests
}

func hasCredentials(req *http.Request) bool {
	return req.Header.Get("Authorization") != "" || req.Header.Get("X-Api-Key") != ""
}
