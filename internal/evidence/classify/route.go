package classify

import (
	"cmp"
	"net/url"
	"path"
	"slices"
	"strings"
	"unicode"
)

const (
	// MaxRouteLen is the longest name of a route, in bytes.
	MaxRouteLen = 128

	maxMethodLen  = 16
	maxSegmentLen = 40
	minHashLen    = 8
	minTokenLen   = 16
)

// Route names the group of requests that a request belongs to, such as "GET /orders/*".
// Segments that look like IDs, tokens or email addresses become "*", so they never leave the
// caller. The name is printable ASCII.
func Route(method, urlPath string) string {
	var buffer [MaxRouteLen]byte
	name := append(buffer[:0], cmp.Or(method[:min(len(method), maxMethodLen)], "GET")...)
	name = append(name, ' ')
	for segment := range strings.SplitSeq(strings.TrimPrefix(urlPath, "/"), "/") {
		switch ext := StaticExtension(segment); {
		case ext != "" && (isID(strings.TrimSuffix(segment, ext)) || hasHash(segment)):
			segment = "*" + ext
		case isID(strings.TrimSuffix(segment, ext)):
			segment = "*"
		default:
			segment = url.PathEscape(segment)
		}
		if len(name)+len("/")+len(segment)+len("/*") > MaxRouteLen {
			return string(append(name, "/*"...))
		}
		name = append(append(name, '/'), segment...)
	}
	return string(name)
}

// isID keeps words with a digit or two, such as v2 and oauth2, and camel case.
func isID(segment string) bool {
	var digits, upper int
	for _, c := range segment {
		switch {
		case unicode.IsDigit(c):
			digits++
		case unicode.IsUpper(c):
			upper++
		case c == '@', c == '=':
			return true
		}
	}
	n := len(segment)
	return n > maxSegmentLen || digits > 2 || digits > 0 && (digits == n || n >= minTokenLen) || n >= minHashLen && 3*(upper+digits) > n
}

var assetExtensions = []string{
	".js", ".mjs", ".css", ".map", ".json", ".wasm", ".woff", ".woff2", ".ttf", ".otf",
	".png", ".jpg", ".jpeg", ".gif", ".svg", ".webp", ".avif", ".ico",
}

// StaticExtension returns the extension of a path that names a static file, or "".
func StaticExtension(name string) string {
	if ext := path.Ext(name); slices.Contains(assetExtensions, ext) {
		return ext
	}
	return ""
}

// hasHash reports whether a file's name seems to contain a content hash. Its route omits the
// name, so that it is the same in every build.
func hasHash(name string) bool {
	for word := range strings.SplitSeq(name, ".") {
		if len(word) >= minHashLen && strings.ContainsFunc(word[1:], func(c rune) bool { return unicode.IsDigit(c) || unicode.IsUpper(c) }) {
			return true
		}
	}
	return false
}

// IsWrite reports whether a route's method changes data.
func IsWrite(route string) bool {
	return slices.Contains([]string{"POST", "PUT", "PATCH", "DELETE"}, Method(route))
}

// IsStatic reports whether a path or route names a file that belongs to one version. JSON may be an API's.
func IsStatic(name string) bool {
	extension := StaticExtension(name)
	return extension != "" && extension != ".json"
}
