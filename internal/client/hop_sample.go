package client

import (
	"bytes"
	"cmp"
	"io"
	"net/http"
	"net/netip"
	"net/url"

	"github.com/dodona-project/dodona/internal/client/graphql"
	"github.com/dodona-project/dodona/internal/client/inflight"
	"github.com/dodona-project/dodona/internal/client/report"
	"github.com/dodona-project/dodona/internal/client/reqkind"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/protocol/proxyhooks"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// keepOperation reads the body of a small GraphQL request, and returns the body to send.
func (h *hop) keepOperation(req *http.Request) (_ io.ReadCloser, err error) {
	mayRead := h.inbound != nil || inMemory(req)
	if !mayRead || !hasSmallBody(req) || !graphql.IsRequest(req) {
		return req.Body, nil
	}
	h.graphQLBody, err = h.readBody(req)
	return io.NopCloser(bytes.NewReader(h.graphQLBody)), err
}

// operation identifies a request's GraphQL operation, and returns the rest of its query.
func (h *hop) operation(req *http.Request) (name string, hash uint32, query string) {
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
func (h *hop) handler(req *http.Request) (hash uint32, operation string) {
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
// The result is that of Pick.reportUncounted.
func (a *attempt) reportUncounted(result inflight.Result, sample report.Sample) (isCall bool) {
	leftDuringResponse := result.Class == inflight.Abandoned && a.resp != nil
	return !leftDuringResponse && a.pick.reportUncounted(result, a.succeeded(result), sample)
}

// endUncounted is reportUncounted, and ends the pick.
func (a *attempt) endUncounted(result inflight.Result, sample report.Sample) {
	if a.reportUncounted(result, sample) {
		a.pick.Cancel()
	} else {
		a.pick.discard()
	}
}

func (a *attempt) hung(result inflight.Result) bool {
	return result.Class == inflight.Abandoned && result.Latency >= classify.MinHang && a.resp == nil
}

func (a *attempt) succeeded(result inflight.Result) bool {
	return result.Class == inflight.Succeeded && !a.status.Failure
}

// sample returns the details of an HTTP exchange, or the zero Sample unless it is selected.
// complete means that the whole body was read.
func (a *attempt) sample(complete bool) (s report.Sample) {
	graphQLErrors, shapes := a.inspect(complete)
	switch {
	case !a.preselected:
		s = a.pick.sample(a.call.Route)
	case a.selected && a.pick.assigned.use != notSampled:
		s = a.pick.assigned.sample("")
	}
	if !s.Selected {
		return s
	}
	s.GraphQLErrors, s.Shapes = graphQLErrors, shapes
	a.describeClient(&s)
	if a.method != "" {
		return s
	}
	s.Route = classify.Route(a.req.Method, a.req.URL.Path)
	s.Query = classify.Query(a.req.URL.RawQuery)
	s.Handler, s.Operation = a.hop.handler(a.req)
	s.AnonymousRead = a.hop.isAnonymousRead(a.req) && !a.servesOperation()
	a.describeHistory(&s)
	if a.resp != nil {
		a.describeResponse(&s, complete)
	}
	return s
}

func (a *attempt) describeResponse(s *report.Sample, complete bool) {
	h, req, status := a.hop, a.req, a.resp.StatusCode
	kind := a.kind()
	switch {
	case kind.Missing(a.resp):
		s.Missing = status == http.StatusOK
		s.ForeignAsset = h.service.isPageFile(req, kind) && !a.ownsMiss()
	case status == http.StatusNotFound:
		s.ForeignAsset = h.service.isPageFile(req, kind)
	case status == http.StatusOK:
		s.Empty = complete && expectsBody(req) && !a.received.Load()
		loadsPage := reqkind.IsNavigation(req) && reqkind.IsHTML(a.resp)
		s.PageWithoutSticky = loadsPage && h.visit == nil && h.anonymous()
	case classify.Status(status) == classify.Redirect:
		var target *url.URL
		s.Redirect, target = redirectOf(&a.out, a.resp)
		if s.Redirect == classify.WithinSite {
			s.RedirectRoute = classify.Hash(classify.Route(http.MethodGet, target.Path))
		}
	}
}

// redirectOf classifies the response to an outbound request. The target is nil unless it is a
// valid redirect.
func redirectOf(req *http.Request, resp *http.Response) (kind donav1.RedirectKind, target *url.URL) {
	from := siteOf(req)
	from.Path, from.RawQuery = req.URL.Path, req.URL.RawQuery
	target = classify.RedirectTarget(&from, resp)
	if target == nil {
		return kind, nil
	}
	return classify.KindOfRedirect(&from, target, safeMethod(req.Method)), target
}

// isAnonymousRead reports whether anybody could have sent a request, such as a scraper.
func (h *hop) isAnonymousRead(req *http.Request) bool {
	identified := req.Header.Get("Cookie") != "" || hasCredentials(req)
	return reqkind.IsRead(req) && h.anonymous() && !identified
}

// servesOperation reports whether an endpoint has handled a GraphQL operation in a URL, instead of
// turning its client away. A scanner does not guess those, so they count as they do with POST.
func (a *attempt) servesOperation() bool {
	if _, hash, _ := graphql.OperationInURL(a.req); hash == 0 {
		return false
	}
	if a.resp == nil {
		return true
	}
	symptom := classify.Status(a.resp.StatusCode)
	return symptom != classify.Denied && symptom != classify.Redirect && a.resp.StatusCode != http.StatusTooManyRequests
}

func hasCredentials(req *http.Request) bool {
	return req.Header.Get("Authorization") != "" || req.Header.Get("X-Api-Key") != ""
}

// anonymous reports whether an outside client's request brought no unit of its own.
func (h *hop) anonymous() bool {
	if v := h.visit; v != nil {
		return v.Issued && h.request.Unit == v.Unit
	}
	return h.inbound != nil && h.request.Unit == ""
}

func (a *attempt) describeClient(s *report.Sample) {
	h := a.hop
	s.Standing, s.Credentials = h.standing(a.req, a.pick.Endpoint.Variant), hasCredentials(a.req)
	s.OwnPage = h.isFromOwnPage(a.req, a.pick.Endpoint.Variant)
	if h.inbound != nil {
		s.Network = h.networkHash(h.service.current.Load().monitoring.key, a.req)
	}
	if h.anonymous() {
		s.Source = s.Network
	}
}

// networkHash is the keyedHash of clientNetwork, which it computes without allocating.
func (h *hop) networkHash(key uint64, req *http.Request) uint32 {
	return keyedHash(key, h.appendClientNetwork(make([]byte, 0, 32), req))
}

func (h *hop) clientNetwork(req *http.Request) string { return string(h.appendClientNetwork(nil, req)) }

// appendClientNetwork appends an outside client's IPv4 address, or the /64 of its IPv6 address,
// because one client can use all of those. It appends nothing if the address is invalid.
func (h *hop) appendClientNetwork(to []byte, req *http.Request) []byte {
	address := req.RemoteAddr
	if w, ok := h.inbound.(proxyhooks.ClientResolver); ok {
		address = cmp.Or(w.ForwardedClient(), address)
	}
	withPort, err := netip.ParseAddrPort(address)
	addr := withPort.Addr()
	if err != nil {
		if addr, err = netip.ParseAddr(address); err != nil {
			return to
		}
	}
	addr = addr.Unmap()
	return netip.PrefixFrom(addr, min(addr.BitLen(), 64)).Masked().AppendTo(to)
}
