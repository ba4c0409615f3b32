package hop

import (
	"cmp"
	"net/http"
	"time"

	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/client/hop/graphql"
	"github.com/dodona-project/dodona/internal/client/hop/inspect"
	"github.com/dodona-project/dodona/internal/client/hop/purpose"
	"github.com/dodona-project/dodona/internal/client/hop/reqkind"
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

func (s *Service) inspects() bool { return s.Settings().Watch.GetInspect() }

// followInspect applies a snapshot's inspect setting.
func (s *Service) followInspect(settings *client.Settings) {
	if !settings.Watch.GetInspect() {
		s.shapes.Clear()
		return
	}
	var release inspect.Release
	if w := settings.Weights; len(w) > 1 {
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
	s, use := a.hop.Service, a.Pick.Assigned.Use
	inspects := s.inspects() && a.Purpose.Allows(purpose.ReportOutcome)
	if a.method != "" || !inspects && use == client.NotSampled {
		return
	}
	if !inspects && !graphql.IsRequest(a.Req) {
		return
	}
	a.preselected = true
	a.selected = use == client.ForTest || s.SelectsSample()
	if !a.selected {
		return
	}
	in := inspection{graphQL: graphql.IsRequest(a.Req)}
	if inspects {
		in.request = a.admitShape()
	}
	comparesShape, reportsErrors := in.request.Route != 0, in.graphQL && use != client.NotSampled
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
	req := a.Req
	if !expectsBody(req) || classify.IsStatic(req.URL.Path) || reqkind.IsSocketIO(req.URL) {
		return r
	}
	_, operation, query := a.hop.operation(req)
	r = inspect.Request{
		Route: classify.Hash(classify.Route(req.Method, req.URL.Path)), Handler: operation + classify.Handler(query),
		Query: classify.Query(query) + classify.Numbers(query), Parameters: classify.Parameters(query),
		Credentials: hasCredentials(req), IsWrite: !reqkind.IsRead(req),
	}
	switch site := reqkind.SiteOf(&a.out); {
	case reqkind.IsNavigation(req):
		r.Caller = shape.Browser
	case reqkind.IsFromOwnPage(req, &site):
		r.Caller = shape.OwnPage
	}
	if a.Pick.Assigned.Use != client.ForTest && !a.hop.Service.shapes.Admit(r, a.Pick.Endpoint.Variant, time.Now()) {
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
	if resp.StatusCode < http.StatusBadRequest || !graphql.MayBePersisted(a.Req, a.hop.graphQLBody) {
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
	if in == nil || a.Resp == nil {
		return false, nil
	}
	prefix, whole := in.body.Take()
	if in.graphQL && graphql.HasErrors(a.Resp, prefix) {
		return true, nil
	}
	if in.graphQL && graphql.IsCacheMiss(prefix) {
		a.CacheMiss = true
		return false, nil
	}
	if in.request.Route == 0 || a.status.Failure {
		return false, nil
	}
	found := a.shapeOfHeaders(complete)
	if found == nil {
		found = shape.Of(inspect.MediaType(a.Resp), prefix, whole && complete)
	}
	if found == nil || in.graphQL && found.HasErrors() { // errors are no result to compare
		return false, nil
	}
	resp := inspect.Response{Shape: found, Bytes: len(prefix), Variant: a.Pick.Endpoint.Variant, Client: a.hop.recipient(a.Req)}
	return false, a.hop.Service.shapes.Observe(in.request, resp, time.Now())
}

// recipient returns the shape.Client of a request.
func (h *Hop) recipient(req *http.Request) uint32 {
	identity := client.KeyedHash(hash.Offset, cmp.Or(req.Header.Get("Authorization"), req.Header.Get("X-Api-Key"), h.Request.Unit))
	if h.Hooks == nil {
		return shape.Client(identity, identity)
	}
	network := h.NetworkHash(hash.Offset, req)
	return shape.Client(cmp.Or(identity, network), network)
}

// shapeOfHeaders returns nil if a response has no shape, or if that depends on its body.
func (a *attempt) shapeOfHeaders(complete bool) *shape.Shape {
	request, mediaType := a.inspection.request, inspect.MediaType(a.Resp)
	redirect, _ := redirectOf(&a.out, a.Resp)
	switch {
	case classify.SubmitsForm(a.Req.Method+" /", redirect):
		return shape.OfKind(shape.Redirect)
	case !inspect.HasShape(a.Resp):
		return nil
	case complete && !a.received.Load():
		return shape.OfKind(shape.Empty)
	case request.Caller == shape.Browser, !shape.MayBeJSON(mediaType):
		return shape.OfMediaType(mediaType)
	}
	return nil
}
