package classify

import (
	"fmt"
	"hash/fnv"
	"net/url"
	"strconv"
	"strings"
)

// A page is a route together with a query, because some applications select their content by it.
// Only a hash of the query leaves the caller.

// maxQueryLen is how much of a query is read, in bytes.
const maxQueryLen = 1024

// Hash identifies a route without its name. It is 0 only for "".
func Hash(route string) uint32 {
	if route == "" {
		return 0
	}
	h := fnv.New32a()
	_, _ = h.Write([]byte(route)) // never fails
	return max(1, h.Sum32())
}

// Query returns the hash that tells the pages of a route apart, or 0 if no parameter selects a
// page. It ignores the order of the parameters and, as Route does, IDs and tokens.
func Query(rawQuery string) (hash uint32) {
	for parameter := range strings.SplitSeq(rawQuery[:min(len(rawQuery), maxQueryLen)], "&") {
		key, value, _ := strings.Cut(parameter, "=")
		if key == "" || isNoise(key) {
			continue
		}
		if decoded, err := url.QueryUnescape(value); err == nil {
			value = decoded
		}
		hash += Hash(Route(key, value))
	}
	return hash
}

// isNoise recognizes parameters such as _rsc, which frameworks add, and a campaign's utm_source.
func isNoise(key string) bool {
	return strings.HasPrefix(key, "_") || strings.HasPrefix(key, "utm_") || isID(key)
}

// Parameters returns a hash of the names in a query. It includes those with an underscore, such as
// _embed, because they may select a response's fields.
func Parameters(rawQuery string) (hash uint32) {
	for parameter := range strings.SplitSeq(rawQuery[:min(len(rawQuery), maxQueryLen)], "&") {
		if key, _, _ := strings.Cut(parameter, "="); !isNoise(strings.TrimLeft(key, "_")) {
			hash += Hash(key)
		}
	}
	return hash
}

// Numbers returns a hash of whether each number in a query is 0, 1 or greater. Query takes them all
// for IDs, but a switch, and the first page of a list, have responses of their own.
func Numbers(rawQuery string) (hash uint32) {
	for parameter := range strings.SplitSeq(rawQuery[:min(len(rawQuery), maxQueryLen)], "&") {
		key, value, _ := strings.Cut(parameter, "=")
		number, err := strconv.ParseUint(value, 10, 32)
		if err == nil && !isNoise(strings.TrimLeft(key, "_")) {
			hash += Hash(key) * uint32(1+min(number, 2))
		}
	}
	return hash
}

// PrivateRoute names a route whose path must not be stored. No result of Route contains "#".
func PrivateRoute(method string, hash uint32) string { return fmt.Sprintf("%s /#%08x", method, hash) }

// Method returns the HTTP method of a route. For a gRPC method or a declared route, it is CALL.
func Method(route string) string {
	if method, _, found := strings.Cut(route, " /"); found {
		return method
	}
	return "CALL"
}

const querySeparator = "?#"

// Page names one page of a route.
func Page(route string, query uint32) string {
	if query == 0 {
		return route
	}
	return fmt.Sprintf("%s%s%08x", route, querySeparator, query)
}

// NoQuery stands for the query of a page that has none, where 0 would mean its whole route.
const NoQuery = 1

// ExactPage is Page for one request. Its result is never the name of a whole route.
func ExactPage(route string, query uint32) string { return Page(route, max(query, NoQuery)) }

// SplitPage returns the route of a page, and the rest of its name.
func SplitPage(page string) (route, rest string) {
	route, _, _ = strings.Cut(page, querySeparator)
	return route, page[len(route):]
}

// RouteHash is Hash for a name from Route, PrivateRoute or Page.
func RouteHash(name string) (hash uint32) {
	route, _ := SplitPage(name)
	if _, digits, private := strings.Cut(route, " /#"); private {
		if _, err := fmt.Sscanf(digits, "%x", &hash); err == nil {
			return hash
		}
	}
	return Hash(route)
}

// IsHidden reports whether a path or route names a dot file, such as /.env. No site is required
// to serve those, apart from /.well-known.
func IsHidden(urlPath string) bool {
	return strings.Count(urlPath, "/.") > strings.Count(urlPath, "/.well-known/")
}
