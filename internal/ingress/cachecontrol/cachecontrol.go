// Package cachecontrol reads and restricts the caching headers of a response.
package cachecontrol

import (
	"iter"
	"net/http"
	"strings"
)

// Directives yields the lowercase name and the whole text of each Cache-Control directive.
func Directives(h http.Header) iter.Seq2[string, string] {
	return func(yield func(name, directive string) bool) {
		for directive := range strings.SplitSeq(strings.Join(h["Cache-Control"], ","), ",") {
			directive = strings.TrimSpace(directive)
			if name, _, _ := strings.Cut(strings.ToLower(directive), "="); !yield(name, directive) {
				return
			}
		}
	}
}

// MakePrivate keeps a response out of shared caches.
func MakePrivate(h http.Header) {
	directives := []string{"private"}
	for name, directive := range Directives(h) {
		switch name {
		case "no-cache": // it may list header fields, which applies only to shared caches
			directives = append(directives, name)
		case "no-store", "max-age", "must-revalidate", "no-transform", "immutable", "stale-while-revalidate", "stale-if-error":
			directives = append(directives, directive)
		}
	}
	h.Set("Cache-Control", strings.Join(directives, ", "))
	for name := range h { // CDNs and nginx prefer these to Cache-Control
		isVendorHeader := name == "Surrogate-Control" || name == "Edge-Control" || name == "X-Accel-Expires"
		if isVendorHeader || strings.HasSuffix(name, "-Cache-Control") {
			delete(h, name)
		}
	}
}

// Forbid keeps a response out of all caches, including the browser's.
func Forbid(h http.Header) {
	MakePrivate(h)
	value := "private, no-store"
	if strings.Contains(strings.ToLower(h.Get("Cache-Control")), "no-transform") { // event streams rely on it
		value += ", no-transform"
	}
	h.Set("Cache-Control", value)
}
