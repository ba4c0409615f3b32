package httpjson

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
)

// maxAlternatives limits the list of values in expect, or for a path in require.
const maxAlternatives = 32

var errOtherType = errors.New("type: the value does not have the type of expect")

// alternatives returns the accepted values of expect, or of an entry in require.
func alternatives(want any) []any {
	if list, ok := want.([]any); ok {
		return list
	}
	return []any{want}
}

// scalars reports whether want is valid, and therefore safe to compare with ==.
func scalars(want any) bool {
	list := alternatives(want)
	return len(list) > 0 && len(list) <= maxAlternatives && !slices.ContainsFunc(list, func(v any) bool {
		return v != nil && !reflect.TypeOf(v).Comparable()
	})
}

// mismatch returns 0 for an expected value, and 1 for another value of the same type.
func mismatch(want, got any) (float64, error) {
	list := alternatives(want)
	switch {
	case slices.Contains(list, got):
		return 0, nil
	case slices.ContainsFunc(list, func(v any) bool { return reflect.TypeOf(v) == reflect.TypeOf(got) }):
		return 1, nil
	}
	return 0, errOtherType
}

// unmet returns an error if a field lacks its required value. Null also matches a field
// that is absent or an empty list.
func (c Config) unmet(doc any) error {
	required := c.requirements()
	for _, path := range slices.Sorted(maps.Keys(required)) {
		parts, err := split(path)
		if err != nil {
			return err
		}
		new(walker).walk(doc, parts, "", func(_ string, got any) {
			_, isAbsent := got.(error)
			if list, ok := got.([]any); isAbsent || ok && len(list) == 0 {
				got = nil
			}
			if err == nil && !slices.Contains(alternatives(required[path]), got) {
				err = fmt.Errorf("require: %s is %s, expected %s", path, show(got), show(required[path]))
			}
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// show formats a decoded value.
func show(v any) string {
	if v == nil {
		return "null or absent"
	}
	text, _ := json.Marshal(v)
	return string(text)
}
