package httpjson

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/dodona-project/dodona/internal/text/jsonpath"
)

const (
	maxPathLen   = 1024
	maxWildcards = 8
)

// split returns the keys between the wildcards of a path.
func split(path string) ([][]string, error) {
	parts, err := jsonpath.Split(path)
	if len(parts) > maxWildcards+1 || len([]rune(path)) > maxPathLen {
		return nil, fmt.Errorf("path: the limits are %d characters and %d wildcards", maxPathLen, maxWildcards)
	}
	return parts, err
}

var errLastNull = errors.New("no data: the point is null; use [*] and reduce to skip nulls")

// absent is a key that the document lacks.
type absent string

func (key absent) Error() string { return fmt.Sprintf("no data: nothing at %q", string(key)) }

// A walker follows a path through a decoded document.
type walker struct {
	reported string // the first error message in an object along the path
}

// walk calls visit for each value that parts select, with the elements that the wildcards
// matched, such as [0][2]. The value is nil where the document is null or an empty list, and
// an error where it does not have the shape of the path.
func (w *walker) walk(v any, parts [][]string, at string, visit func(at string, v any)) {
	v = w.descend(v, parts[0])
	if len(parts) == 1 {
		visit(at, v)
		return
	}
	switch v := v.(type) {
	case nil, error:
		visit(at, v)
	case []any:
		for i, element := range v {
			w.walk(element, parts[1:], at+"["+strconv.Itoa(i)+"]", visit)
		}
		if len(v) == 0 {
			visit(at, nil)
		}
	case map[string]any:
		w.reported = cmp.Or(w.reported, reportedError(v, ""))
		for _, key := range slices.Sorted(maps.Keys(v)) {
			w.walk(v[key], parts[1:], fmt.Sprintf("%s[%.32q]", at, key), visit)
		}
		if len(v) == 0 {
			visit(at, nil)
		}
	default:
		visit(at, errors.New("type: a wildcard is applied to a single value"))
	}
}

func (w *walker) descend(v any, keys []string) any {
	fromEnd := false
	for _, key := range keys {
		switch parent := v.(type) {
		case map[string]any:
			w.reported = cmp.Or(w.reported, reportedError(parent, key))
			if key == "series" && len(parent) == 1 && parent["statement_id"] != nil {
				return nil // InfluxDB omits an empty list
			}
		case []any:
			if _, err := strconv.Atoi(key); err == nil && len(parent) == 0 {
				return nil
			}
		}
		var ok bool
		if v, ok = jsonpath.Get(v, []string{key}); !ok {
			return absent(key)
		}
		fromEnd = fromEnd || strings.HasPrefix(key, "-")
	}
	if fromEnd && (v == nil || v == "NaN") { // not empty: earlier points may have values
		return errLastNull
	}
	return v
}
