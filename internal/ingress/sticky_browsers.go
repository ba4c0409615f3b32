package ingress

import (
	"net/http"

	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/client/hop/reqkind"
	"github.com/dodona-project/dodona/internal/ingress/sticky"
)

// needsSticky selects the requests to which Config.StickyBrowsers applies.
func (s *site) needsSticky(req *http.Request) bool {
	// A cookie outlives the split, and must name the visitor's last page when the next one begins.
	if sticky.HasCookie(req.Header) {
		return true
	}
	if settings := s.Settings(); settings == nil || !settings.Split().Several {
		return false
	}
	if reqkind.IsNavigation(req) {
		return true
	}
	// The page may be from before the split. Its API calls follow the weights: a page on another
	// origin never brings the cookie, so the canary of an API would otherwise get no requests.
	return reqkind.IsFromBrowserPage(req) && s.IsPageFile(req, reqkind.Of(req))
}

// mayBeFromOlderPage reports whether a request is for a file of a page that the cookie does not
// list, because it was loaded while one variant served. It may still be open in another tab.
func (h *siteHop) mayBeFromOlderPage(req *http.Request) bool {
	v, s := h.visit, h.site
	if !v.FromPage || !s.Settings().Split().Several {
		return false
	}
	// A file that is missing right after a page load is a fault of that page's variant.
	return s.IsPageFile(req, v.Kind) && !s.pages.onlyFrom(h.pageClient(req), v.next.Endpoint.Variant)
}

// standbyTags returns the tag of a running rollout's stable variant once it has no weight. A
// replaced variant is left out: a file that a release has removed must not stay available to all.
func (v *visit) standbyTags() (tags []string) {
	weights := v.site.Settings().Weights
	for _, w := range weights {
		if w.GetStandby() && client.InRollout(weights, w.Variant) {
			tags = append(tags, v.Tag(w.Variant))
		}
	}
	return tags
}
