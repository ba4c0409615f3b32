package ingress

import (
	"net/http"
	"slices"

	"github.com/dodona-project/dodona/internal/ingress/sticky"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// findResource repeats a request whose resource is missing on the variants of the visitor's other
// pages. Without a record of those, as for a crawler, any variant with weight may have the page.
func (h *siteHop) findResource(base http.RoundTripper, req *http.Request, resp *http.Response, current, served string) (_ *http.Response, err error) {
	v := h.visit
	noRecord := len(v.Tags) == 0 && h.Request.Unit == v.Unit
	unknown := (noRecord || v.olderPage) && v.next.Decision.Kind != decide.KindFlagTargeting
	resend := func(tag string) (sent bool) {
		if !v.revisit(req.Context(), h, tag, v.action == nil) { // a write goes only where an open page could send it
			return false
		}
		if err == nil {
			closeBody(resp.Body)
		}
		v.rewindAction(req)
		h.Purpose = h.Purpose.ForSearch(unknown)
		resp, err = h.send(base, req) //nolint:bodyclose // the next call or the caller closes it
		return true
	}
	others := without(v.tagsToSearch(req, current, unknown), served)
	result := foundNowhere
	for _, tag := range others[:min(len(others), 1+sticky.MaxServiceTags)] {
		sent := resend(tag)
		if err != nil || !v.lacks(resp) {
			result = maybeElsewhere
			break
		}
		if sent && v.Tag(h.Endpoint.Variant) != tag { // failover reached another variant
			result = maybeElsewhere
		}
	}
	v.endSearch(result)
	if unknown && (err != nil || resp.StatusCode >= http.StatusInternalServerError) {
		resend(served) // a failing canary must not affect the visitors of other variants
	}
	return resp, err
}

// tagsToSearch returns the tags of the variants that may be asked for a missing resource.
func (v *visit) tagsToSearch(req *http.Request, current string, unknown bool) []string {
	split := v.site.Settings().Split()
	tags := slices.Clone(v.Tags)
	switch {
	case unknown:
		for _, variant := range split.Weighted {
			tags = withTags(tags, v.Tag(variant))
		}
		if v.olderPage {
			tags = withTags(tags, v.standbyTags()...)
		}
	case v.action != nil: // only a page of its own variant has its ID
	case !v.site.IsPageFile(req, v.Kind):
		// A newer version may have removed the route on purpose, as a security fix.
		for _, variant := range split.Replaced {
			if !v.lastPageFrom(variant) {
				tags = without(tags, v.Tag(variant))
			}
		}
	}
	return withTags(tags, current)
}

// withTags appends the tags that the list lacks.
func withTags(list []string, tags ...string) []string {
	for _, tag := range tags {
		if !slices.Contains(list, tag) {
			list = append(list, tag)
		}
	}
	return list
}

func (v *visit) lastPageFrom(variant string) bool {
	return len(v.Tags) > 0 && v.Tags[0] == v.Tag(variant)
}
