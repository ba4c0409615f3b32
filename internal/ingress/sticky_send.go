package ingress

import (
	"context"
	"crypto/hmac"
	"net/http"
	"slices"

	"github.com/dodona-project/dodona/internal/client/hop/purpose"
	"github.com/dodona-project/dodona/internal/client/hop/reqkind"
	"github.com/dodona-project/dodona/internal/ingress/cachecontrol"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// sendSticky is send with a sticky cookie. Page loads follow the current weights, and
// the requests of an open page go to the variant of the visitor's last page. If a resource is
// missing there, the page may be in another tab or a cache, so earlier variants are tried.
// v is storage for the state of the request.
func (h *siteHop) sendSticky(base http.RoundTripper, req *http.Request, v *visit, config *Config) (*http.Response, error) {
	if reqkind.IsGRPC(reqkind.ContentType(req.Header)) {
		return h.send(base, req)
	}
	v.begin(h.site, req, config.Sticky && !config.NoReplicaAffinity)
	v.browsersOnly = !config.Sticky
	h.setVisit(v)
	if h.Request.Unit == "" {
		h.Request.Unit = v.Unit
	}
	if err := h.Pick(req.Context(), &v.next); err != nil {
		closeBody(req.Body)
		return nil, err
	}
	assigned := v.next.Endpoint.Variant
	current := v.Tag(assigned)
	openPage := v.FromPage && len(v.Tags) > 0
	leavesPage := openPage && v.Tags[0] != current
	if leavesPage && v.next.Decision.Kind != decide.KindFlagTargeting {
		v.stayWithPage(req.Context(), h)
	}
	v.next.Assigned.OpenPage = openPage
	v.olderPage = v.browsersOnly && h.mayBeFromOlderPage(req)
	if err := h.keepAction(req); err != nil {
		v.next.Cancel()
		return nil, err
	}
	resp, err := h.sendObserved(base, req)
	if err != nil {
		return nil, err
	}
	served := current
	if h.Endpoint.Variant != assigned {
		served = v.Tag(h.Endpoint.Variant)
	}
	missed := v.lacks(resp)
	if missed && h.Purpose.Allows(purpose.ThenSearch) {
		if resp, err = h.findResource(base, req, resp, current, served); err != nil {
			return nil, err
		}
	}
	if v.held != nil { // a second opinion took the place of the search
		v.endSearch(maybeElsewhere)
	}
	if v.dependsOnVariant(resp, h.Endpoint.Variant) {
		cachecontrol.MakePrivate(resp.Header)
	}
	if !v.browsersOnly || reqkind.IsNavigation(req) {
		h.updateCookie(req, resp, current, served, missed)
	}
	return resp, nil
}

// updateCookie records the variant and the endpoint that responded, unless they lacked the resource.
// current and served are the tags of the assigned variant and of the one that responded.
func (h *siteHop) updateCookie(req *http.Request, resp *http.Response, current, served string, missed bool) {
	v := h.visit
	tags, changed := v.Tags, v.Issued
	isNewVariant := len(tags) == 0 || tags[0] != served
	if !missed && !v.FromPage && isNewVariant {
		tags, changed = slices.Insert(without(tags, served), 0, served), true
		if h.ReadOnly { // the page gets its assets from the old version, but must not post to it
			tags = slices.Compact([]string{current, served})
		}
	}
	if !missed && h.pinEndpoint(req) {
		changed = true
	}
	if changed && !v.sharedAsset(resp) {
		v.setCookie(req, resp, tags)
	}
}

// stayWithPage replaces v.next with a pick in the variant of the visitor's last page, if that may
// still serve.
func (v *visit) stayWithPage(ctx context.Context, h *siteHop) {
	first := v.next
	if !v.revisit(ctx, h, v.Tags[0], false) {
		return
	}
	first.Cancel()
	// The request still counts for its cohort. Leaving it out would remove the visitors with
	// open pages from only one side of the comparison.
	v.next.Assigned = first.Assigned
	v.next.Assigned.Pinned = true
}

func without(tags []string, tag string) []string {
	return slices.DeleteFunc(slices.Clone(tags), func(other string) bool { return other == tag })
}

// revisit sets v.next to an endpoint of a tag's variant, if the variant may still serve.
func (v *visit) revisit(ctx context.Context, h *siteHop, tag string, fallback bool) bool {
	pick, ok := h.PickVariant(ctx, fallback, func(variant string) bool { return hmac.Equal([]byte(v.Tag(variant)), []byte(tag)) })
	if ok {
		v.next = pick
	}
	return ok
}
