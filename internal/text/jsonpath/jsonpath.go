// Package jsonpath implements the names, indexes and wildcards of JSONPath, for settings that
// point into the response of another program. The http-json analysis and the proxy list
// sources call it.
package jsonpath

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

var segment = regexp.MustCompile(`^(?:\.([^.\[\]*\s]+)|\['([^']+)'\]|\["([^"]+)"\]|\[(-?\d+)\]|\[\*\]|\.\*)`)

// Parse splits a path such as $.data['items'][0] into keys. The leading $. is optional.
func Parse(path string) (keys []string, err error) {
	parts, err := Split(path)
	if err != nil {
		return nil, err
	}
	if len(parts) > 1 {
		return nil, errors.New("path: expected .name, ['name'] or [index], not a wildcard")
	}
	return parts[0], nil
}

// Split is Parse for a path that may contain the wildcards [*] and .*. It returns the keys
// before, between and after them, so there is one more part than there are wildcards.
func Split(path string) (parts [][]string, err error) {
	rest, rooted := strings.CutPrefix(path, "$")
	if !rooted && !strings.HasPrefix(rest, ".") && !strings.HasPrefix(rest, "[") {
		rest = "." + rest
	}
	var keys []string
	for rest != "" {
		m := segment.FindStringSubmatch(rest)
		if m == nil {
			return nil, fmt.Errorf("path: expected .name, ['name'] or [index] at %.32q", rest)
		}
		if key := strings.Join(m[1:], ""); key != "" {
			keys = append(keys, key)
		} else {
			parts, keys = append(parts, keys), nil
		}
		rest = rest[len(m[0]):]
	}
	return append(parts, keys), nil
}

// Get returns the value at keys in a decoded document. A negative index counts from the end.
func Get(v any, keys []string) (value any, ok bool) {
	for _, key := range keys {
		switch parent := v.(type) {
		case map[string]any:
			v, ok = parent[key]
		case []any:
			i, err := strconv.Atoi(key)
			if i < 0 {
				i += len(parent)
			}
			if ok = err == nil && i >= 0 && i < len(parent); ok {
				v = parent[i]
			}
		default:
			ok = false
		}
		if !ok {
			return nil, false
		}
	}
	return v, true
}
