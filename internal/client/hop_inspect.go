package client

import (
	"cmp"
	"net/http"
	"time"

	"github.com/dodona-project/dodona/internal/client/graphql"
	"github.com/dodona-project/dodona/internal/client/inspect"
	"github.com/dodona-project/dodona/internal/client/purpose"
	"github.com/dodona-project/dodona/internal/client/reqkind"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/shape"
	"github.com/dodona-project/dodona/internal/routing/hash"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// An inspection is what an attempt reads from its response.
type inspection struct {
	graphQL bool            // look for its errors
	request inspect.Request // zero unless the shape is compared
	body    *inspect.Body   // nil if the media type is enough
}

func (s *Service) inspects() bool { return s.ingress.Load().watch.GetInspect() }

// followInspect applies a snapshot's inspect setting.
func (s *Service) followInspect(config *donav1.ConfigSnapshot) {
	if !config.GetRouteWatch().GetInspect() {
		s.shapes.Clear()
		return
	}
	var release inspect.Release
	if w := config.Weights; len(w) > 1 {
		release.New, release.Old = w[0].Variant, w[1].Variant
		if w[0].UnderAnalysis {
			release.Rollout = w[0].VisitorKey
		}
	}
	s.shapes.Follow(release)
}

// prepareInspection decides before a request is sent whether its response is read, because that must
// then have a known encoding. Shapes are also learned while the hosts want no samples.
func (a *attempt) prepareInspection() {
	s, use := a.hop.service, a.pick.assigned.use
	inspects := s.inspects() && a.purpose.Allows(purpose.ReportOutcome)
	if a.method != "" || !inspects && use == notSampled {
		return
	}
	if !inspects && !graphql.IsRequest(a.req) {
		return
	}
	a.preselected = true
	a.selected = use == forTest || s.sampler.selects()
	if !a.selected {
		return
	}
	in := inspection{graphQL: graphql.IsRequest(a.req)}
	if inspects {
		in.request = a.admitShape()
	}
	comparesShape, reportsErrors := in.request.Route != 0, in.graphQL && use != notSampled
	if !comparesShape && !reportsErrors {
		return
	}
	if in.graphQL || in.request.Caller != shape.Browser {
		in.body = new(inspect.Body)
		inspect.PreferGzip(a.writableHeader())
	}
	a.inspection = new(in)
}

// admitShape returns the zero Request unless the response's shape is to be compared.
func (a *attempt) admitShape() (r inspect.Request) {
	req := a.req
	if !expectsBody(req) || classify.IsStatic(req.URL.Path) || reqkind.IsSocketIO(req.URL) {
		return r
	}
	_, operation, query := a.hop.operation(req)
	r = inspect.Request{
		Route: classify.Hash(classify.Route(req.Method, req.URL.Path)), Handler: operation + classify.Handler(query),
		Query: classify.Query(query) + classify.Numbers(query), Parameters: classify.Parameters(query),
		Credentials: hasCredentials(req), IsWrite: !reqkind.IsRead(req),
	}
	switch site := siteOf(&a.out); {
	case reqkind.IsNavigation(req):
		r.Caller = shape.Browser
	case reqkind.IsFromOwnPage(req, &site):
		r.Caller = shape.OwnPage
	}
	if a.pick.assigned.use != forTest && !a.hop.service.shapes.Admit(r, a.pick.Endpoint.Variant, time.Now()) {
		return inspect.Request{}
	}
	return r
}

func expectsBody(req *http.Request) bool {
	return req.Method != http.MethodHead && req.Method != http.MethodOptions
}

// rejectsPersistedQuery reports whether a response with an error status is a cache miss. That must be
// known before the response is forwarded, or repeated on another variant. The body remains complete.
func (a *attempt) rejectsPersistedQuery(resp *http.Response) bool {
	if resp.StatusCode < http.StatusBadRequest || !graphql.MayBePersisted(a.req, a.hop.graphQLBody) {
		return false
	}
	if !shape.IsJSON(inspect.MediaType(resp)) {
		return false
	}
	head, _ := peekBody(resp)
	return graphql.IsCacheMiss(head)
}

// inspect evaluates a response that has ended. complete means that the caller has read all of it.
func (a *attempt) inspect(complete bool) (graphQLErrors bool, observed []*donav1.ShapeObservation) {
	in := a.inspection
	if in == nil || a.resp == nil {
		return false, nil
	}
	prefix, whole := in.body.Take()
	if in.graphQL && graphql.HasErrors(a.resp, prefix) {
		return true, nil
	}
	if in.graphQL && graphql.IsCacheMiss(prefix) {
		a.cacheMiss = true
		return false, nil
	}
	if in.request.Route == 0 || a.status.Failure {
		return false, nil
	}
	found := a.shapeOfHeaders(complete)
	if found == nil {
		found = shape.Of(inspect.MediaType(a.resp), prefix, whole && complete)
	}
	if found == nil || in.graphQL && found.HasErrors() { // errors are no result to compare
		return false, nil
	}
	resp := inspect.Response{Shape: found, Bytes: len(prefix), Variant: a.pick.Endpoint.Variant, Client: a.hop.recipient(a.req)}
	return false, a.hop.service.shapes.Observe(in.request, resp, time.Now())
}

// recipient returns the shape.Client of a request.
func (h *hop) recipient(req *http.Request) uint32 {
	identity := keyedHash(hash.Offset, cmp.Or(req.Header.Get("Authorization"), req.Header.Get("X-Api-Key"), h.request.Unit))
	if h.inbound == nil {
		return shape.Client(identity, identity)
	}
	network := h.networkHash(hash.Offset, req)
	return shape.Client(cmp.Or(identity, network), network)
}

// shapeOfHeaders returns nil if a response has no shape, or if that depends on its body.
func (a *attempt) shapeOfHeaders(complete bool) *shape.Shape {
	request, mediaType := a.inspection.request, inspect.MediaType(a.resp)
	redirect, _ := redirectOf(&a.out, a.resp)
	switch {
	case classify.SubmitsForm(a.req.Method+" /", redirect):
		return shape.OfKind(shape.Redirect)
	case !inspect.HasShape(a.resp):
		return nil
	case complete && !a.received.Load():
		return shape.OfKind(shape.Empty)
	case request.Caller == shape.Browser, !shape.MayBeJSON(mediaType):
		return shape.OfMediaType(mediaType)
	}
	return nil
}
