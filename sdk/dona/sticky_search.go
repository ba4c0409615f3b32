package dona

import (
	"net/http"
	"slices"

	"github.com/dodona-project/dodona/sdk/dona/internal/sticky"
)

// findResource repeats a request whose resource is missing on the variants of the visitor's other
// pages. Without a record of those, as for a crawler, any variant with weight may have the page.
func (h *hop) findResource(base http.RoundTripper, req *http.Request, resp *http.Response, current, served string) (_ *http.Response, err error) {
	v := h.visit
	others := slices.Clone(v.Tags)
	unknown := len(v.Tags) == 0 && h.request.Unit == v.Unit && v.next.Decision.Kind != KindFlagTargeting
	if unknown {
		for _, variant := range h.service.ingress.Load().split().weighted {
			others = append(others, v.Tag(variant))
		}
	}
	if !slices.Contains(others, current) {
		others = append(others, current)
	}
	resend := func(tag string) (sent bool) {
		if !v.revisit(req.Context(), h, tag, true) {
			return false
		}
		if err == nil {
			closeBody(resp.Body)
		}
		h.attempts = 0
		h.purpose = h.purpose.ForSearch(unknown)
		resp, err = h.send(base, req) //nolint:bodyclose // the next call or the caller closes it
		return true
	}
	others = without(others, served)
	result := foundNowhere
	for _, tag := range others[:min(len(others), 1+sticky.MaxServiceTags)] {
		sent := resend(tag)
		if err != nil || !v.Missing(resp) {
			result = maybeElsewhere
			break
		}
		if sent && v.Tag(h.endpoint.Variant) != tag { // failover reached another variant
			result = maybeElsewhere
		}
	}
	v.endSearch(result)
	if unknown && (err != nil || resp.StatusCode >= http.StatusInternalServerError) {
		resend(served) // a failing canary must not affect the visitors of other variants
	}
	return resp, err
}
