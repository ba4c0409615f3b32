package dona

import (
	"iter"
	"net/http"
	"strings"
)

// cacheDirectives yields the lowercase name and the whole text of each Cache-Control directive.
func cacheDirectives(h http.Header) iter.Seq2[string, string] {
	return func(yield func(name, directive string) bool) {
		for directive := range strings.SplitSeq(strings.Join(h["Cache-Control"], ","), ",") {
			directive = strings.TrimSpace(directive)
			if name, _, _ := strings.Cut(strings.ToLower(directive), "="); !yield(name, directive) {
				return
			}
		}
	}
}

// dependsOnVariant reports whether other visitors may require another variant's response.
func (v *visit) dependsOnVariant(resp *http.Response, variant string) bool {
	split := v.service.ingress.Load().split()
	if variant == split.sole {
		return split.standby && v.missing(resp)
	}
	for name := range cacheDirectives(resp.Header) {
		if name == "immutable" {
			return v.missing(resp) || resp.StatusCode/100 != 2 && resp.StatusCode != http.StatusNotModified
		}
	}
	return true
}

// sharedAsset reports whether a response is not a page and is meant for shared caches.
func (v *visit) sharedAsset(resp *http.Response) (shared bool) {
	if !v.retriable || len(resp.Header["Set-Cookie"]) > 0 || strings.HasPrefix(contentType(resp.Header), "text/html") {
		return false
	}
	for name, directive := range cacheDirectives(resp.Header) {
		switch name {
		case "private", "no-store", "no-cache":
			return false
		case "public", "max-age", "s-maxage":
			shared = shared || !strings.HasSuffix(directive, "=0")
		}
	}
	return shared
}

// makePrivate keeps a response out of shared caches.
func makePrivate(h http.Header) {
	directives := []string{"private"}
	for name, directive := range cacheDirectives(h) {
		switch name {
		case "no-cache": // it may list header fields, which applies only to shared caches
			directives = append(directives, name)
		case "no-store", "max-age", "must-revalidate", "no-transform", "immutable", "stale-while-revalidate", "stale-if-error":
			directives = append(directives, directive)
		}
	}
	h.Set("Cache-Control", strings.Join(directives, ", "))
	for name := range h { // CDNs and nginx prefer these to Cache-Control
		if strings.HasSuffix(name, "-Cache-Control") || name == "Surrogate-Control" || name == "Edge-Control" || name == "X-Accel-Expires" {
			delete(h, name)
		}
	}
}
