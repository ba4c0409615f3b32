package discover

import (
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"unicode"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/markup"
	"github.com/dodona-project/dodona/internal/evidence/classify"
)

// Resolve is markup.Resolve, but keeps a fragment only if that names a route of a single-page site.
func Resolve(base *url.URL, reference string) *url.URL {
	target := markup.Resolve(base, reference)
	if target != nil && !strings.HasPrefix(strings.TrimPrefix(target.Fragment, "!"), "/") {
		target.Fragment = ""
	}
	return target
}

// IsInnerRoute reports whether a fragment selects a page of a single-page site, other than its first.
func IsInnerRoute(fragment string) bool {
	return strings.HasPrefix(strings.TrimPrefix(fragment, "!"), "/") && strings.Trim(fragment, "!/") != ""
}

// EscapeQuery escapes the bytes that a browser never sends literally, such as a space.
func EscapeQuery(query string) string {
	var escaped []byte
	for _, c := range []byte(query) {
		if c <= ' ' || c > '~' || strings.IndexByte(`"<>`, c) >= 0 {
			escaped = fmt.Appendf(escaped, "%%%02X", c)
		} else {
			escaped = append(escaped, c)
		}
	}
	return string(escaped)
}

// LocalName is a URL without its scheme and host.
func LocalName(u *url.URL) string {
	if !HasInnerRoute(u) {
		return u.RequestURI()
	}
	return u.RequestURI() + "#" + u.EscapedFragment()
}

// HasInnerRoute reports whether the fragment selects the page, so that only a browser can open it.
func HasInnerRoute(u *url.URL) bool { return strings.Trim(u.Fragment, "!/") != "" }

// WithInnerRoute appends the route in a URL's fragment to its path.
func WithInnerRoute(u *url.URL) *url.URL {
	inner, _, _ := strings.Cut(u.Fragment, "?")
	if inner == "" {
		return u
	}
	return u.JoinPath(strings.TrimPrefix(inner, "!"))
}

// Route names a path without its IDs and tokens.
func Route(u *url.URL) string {
	return strings.TrimPrefix(classify.Route(http.MethodGet, u.Path), "GET ")
}

// TopDirectory returns the first segment of a path.
func TopDirectory(urlPath string) string {
	directory, _, _ := strings.Cut(strings.TrimPrefix(urlPath, "/"), "/")
	return directory
}

// Kind is the same for URLs that probably share a template: they have the same top directory,
// depth and parameter names.
func Kind(u *url.URL) string {
	route := strings.Trim(Route(WithInnerRoute(u)), "/")
	return fmt.Sprint(TopDirectory(route), strings.Count(route, "/"), slices.Sorted(maps.Keys(u.Query())))
}

// DifferOnlyInIDs reports whether two URLs probably show different records of the same route.
func DifferOnlyInIDs(a, b *url.URL) bool {
	parts := func(u *url.URL) []string {
		return strings.FieldsFunc(LocalName(u), func(c rune) bool { return strings.ContainsRune("/?&=#.", c) })
	}
	isID := func(part string) bool { return Route(&url.URL{Path: part}) == "/*" }
	return slices.EqualFunc(parts(a), parts(b), func(x, y string) bool {
		if x == y || isID(x) && isID(y) {
			return true
		}
		return areRandomIDs(x, y) && x != parts(a)[0] // the first part names the route
	})
}

// areRandomIDs recognizes short random IDs, which may each look like a word. They have the same
// length and little else in common, and are not both plain lower case.
func areRandomIDs(x, y string) bool {
	if len(x) != len(y) {
		return false
	}
	common := 0
	for i := range len(x) {
		if x[i] == y[i] {
			common++
		}
	}
	isUnusual := func(c rune) bool { return unicode.IsDigit(c) || unicode.IsUpper(c) }
	return 2*common < len(x) && strings.ContainsFunc(x[1:]+y[1:], isUnusual)
}
