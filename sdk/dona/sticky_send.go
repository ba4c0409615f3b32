package dona

import (
	"context"
	"crypto/hmac"
	"net/http"
	"slices"
)

// sendSticky is send for IngressConfig.Sticky. Page loads follow the current weights, and
// the requests of an open page go to the variant of the visitor's last page. If a resource is
// missing there, the page may be in another tab or a cache, so earlier variants are tried.
func (h *hop) sendSticky(base http.RoundTripper, req *http.Request) (*http.Response, error) {
	if isGRPC(contentType(req.Header)) {
		return h.send(base, req)
	}
	v := newVisit(h.service, req)
	if h.request.Unit == "" {
		h.request.Unit = v.unit
	}
	assigned, err := h.pick(req.Context())
	if err != nil {
		closeBody(req.Body)
		return nil, err
	}
	h.visit, v.next = v, assigned
	current := v.tag(assigned.Endpoint.Variant)
	if v.fromPage && len(v.tags) > 0 && v.tags[0] != current && assigned.Decision.Kind != KindFlagTargeting && v.revisit(req.Context(), h, v.tags[0], false) {
		assigned.Cancel()
		// The request still counts for its cohort. Leaving it out would remove the visitors with
		// open pages from only one side of the comparison.
		v.next.assigned = assigned.assigned
		v.next.assigned.pinned = true
	}
	resp, err := h.send(base, req)
	if err != nil {
		return nil, err
	}
	served := current
	if h.endpoint.Variant != assigned.Endpoint.Variant {
		served = v.tag(h.endpoint.Variant)
	}
	changed := !v.fromPage && !v.missing(resp) && (len(v.tags) == 0 || v.tags[0] != served)
	others := slices.DeleteFunc(slices.Clone(v.tags), func(tag string) bool { return tag == served })
	if changed && h.triedStandby { // the page gets its assets from the standby, but must not post to it
		v.setCookie(req, resp, slices.Compact([]string{current, served}))
	} else if changed {
		v.setCookie(req, resp, slices.Insert(others, 0, served))
	} else if v.issued {
		v.setCookie(req, resp, nil)
	}
	if served != current && !slices.Contains(others, current) {
		others = append(others, current)
	}
	for ; !v.issued && len(others) > 0 && v.missing(resp); others = others[1:] {
		if v.revisit(req.Context(), h, others[0], true) {
			closeBody(resp.Body)
			h.attempts = 0
			if resp, err = h.send(base, req); err != nil {
				return nil, err
			}
		}
	}
	return resp, nil
}

// revisit sets v.next to an endpoint of a tag's variant, if the variant may still serve.
func (v *visit) revisit(ctx context.Context, h *hop, tag string, fallback bool) bool {
	pick, ok := h.pickVariant(ctx, fallback, func(variant string) bool { return hmac.Equal([]byte(v.tag(variant)), []byte(tag)) })
	if ok {
		v.next = pick
	}
	return ok
}
