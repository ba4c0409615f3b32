package ingress

import (
	"net/http"
	"strings"

	"github.com/dodona-project/dodona/internal/client/hop/reqkind"
	"github.com/dodona-project/dodona/internal/ingress/cachecontrol"
)

// dependsOnVariant reports whether other visitors may require another variant's response.
func (v *visit) dependsOnVariant(resp *http.Response, variant string) bool {
	split := v.site.Settings().Split()
	if variant == split.Sole {
		return split.Standby && v.Missing(resp)
	}
	for name := range cachecontrol.Directives(resp.Header) {
		if name == "immutable" {
			return v.Missing(resp) || resp.StatusCode/100 != 2 && resp.StatusCode != http.StatusNotModified
		}
	}
	return true
}

// sharedAsset reports whether a response is not a page and is meant for shared caches.
func (v *visit) sharedAsset(resp *http.Response) (shared bool) {
	if !v.Retriable || len(resp.Header["Set-Cookie"]) > 0 || strings.HasPrefix(reqkind.ContentType(resp.Header), "text/html") {
		return false
	}
	for name, directive := range cachecontrol.Directives(resp.Header) {
		switch name {
		case "private", "no-store", "no-cache":
			return false
		case "public", "max-age", "s-maxage":
			shared = shared || !strings.HasSuffix(directive, "=0")
		}
	}
	return shared
}
