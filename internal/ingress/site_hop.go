package ingress

import (
	"context"
	"io"
	"net/http"

	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/client/hop"
	"github.com/dodona-project/dodona/internal/client/hop/purpose"
	"github.com/dodona-project/dodona/internal/client/hop/reqkind"
	"github.com/dodona-project/dodona/internal/client/report"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// siteHop sends one visitor's request to a site. The request passes these steps in order:
//
//  1. Pick selects an endpoint by residency, flags and weights.
//  2. stayWithPage moves the request of an open page to that page's variant.
//  3. Reroute moves a monitor's request, or the hop moves that of a client that has just failed.
//  4. The hop sends it, with failover.
//  5. secondOpinion sends stable a copy if the canary's response has a symptom, and
//     fallbackOpinion does the same for a promoted version.
//  6. findResource repeats it on the visitor's other variants if the resource is missing.
//  7. updateCookie records the variant and the endpoint.
//
// send has steps 1, 3 and 4. sendObserved adds step 5, and sendSticky adds the rest. Each attempt
// has one [purpose.Purpose], which determines the later steps that apply. A preview has only step 4,
// among the endpoints that pickPreview selects.
//
// Its exported methods implement [hop.Hooks].
type siteHop struct {
	hop.Hop
	site         *site
	visit        *visit // set by sendSticky and sendPreview, which make the first pick
	previewToken string // not verified
}

// setVisit gives the request a sticky session.
func (h *siteHop) setVisit(v *visit) {
	h.visit, h.Affinity, h.DetectScripts = v, v, true
}

func (h *siteHop) send(base http.RoundTripper, req *http.Request) (*http.Response, error) {
	var first *client.Pick
	if h.visit != nil {
		first = &h.visit.next
	}
	return h.Send(base, req, first)
}

func (h *siteHop) Failover(ctx context.Context, from decide.Decision, isLast bool) (client.Pick, error) {
	if h.Purpose == purpose.Preview {
		return h.pickPreview(ctx)
	}
	return h.site.FailoverFrom(ctx, h.Request, from, isLast)
}

func (h *siteHop) Responded(e *hop.Exchange) {
	if v := h.visit; v != nil {
		v.IsScript, v.cacheMiss = e.IsScript, e.CacheMiss
	}
	if e.IsDocument {
		h.notePage(e)
	}
}

func (h *siteHop) Excused(e *hop.Exchange) bool { return h.foreignAction(e) }

// Describe adds what is known about the visitor. A cookie shows whether a form or script that has
// sent the request belongs to the variant.
func (h *siteHop) Describe(e *hop.Exchange, s report.Sample) report.Sample {
	if v := h.visit; v != nil && len(v.Tags) > 0 {
		loadsPage := v.Page && reqkind.IsRead(e.Req)
		s.OwnPage = loadsPage || v.lastPageFrom(e.Pick.Endpoint.Variant)
	}
	s.Network = h.NetworkHash(h.site.VisitorKey(), e.Req)
	if h.Anonymous() {
		s.Source = s.Network
	}
	if e.IsGRPC() {
		return s
	}
	h.describeHistory(e, &s)
	switch {
	case e.Resp == nil:
	case s.ForeignAsset:
		s.ForeignAsset = !e.Kind().Missing(e.Resp) || !h.ownsMiss(e)
	case e.Resp.StatusCode == http.StatusOK && h.visit == nil:
		s.PageWithoutSticky = h.Anonymous() && reqkind.IsHTML(e.Resp) && reqkind.IsNavigation(e.Req)
	}
	return s
}

func closeBody(body io.Closer) {
	if body != nil {
		_ = body.Close()
	}
}
