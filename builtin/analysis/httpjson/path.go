package httpjson

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

// segment matches one step of a JSONPath that selects a single value.
var segment = regexp.MustCompile(`^(?:\.([^.\[\]*\s]+)|\['([^']+)'\]|\["([^"]+)"\]|\[(-?\d+)\])`)

func parsePath(path string) (keys []string, err error) {
	rest, rooted := strings.CutPrefix(path, "$")
	if !rooted && !strings.HasPrefix(rest, ".") && !strings.HasPrefix(rest, "[") {
		rest = "." + rest
	}
	for rest != "" {
		m := segment.FindStringSubmatch(rest)
		if m == nil {
			return nil, fmt.Errorf("path: expected .name, ['name'] or [index] at %.32q", rest)
		}
		keys, rest = append(keys, strings.Join(m[1:], "")), rest[len(m[0]):]
	}
	return keys, nil
}

// extract returns the number, or numeric string, at a path in a JSON document.
func extract(body []byte, path string) (float64, error) {
	keys, err := parsePath(path)
	if err != nil {
		return 0, err
	}
	var v any
	if json.Unmarshal(bytes.TrimPrefix(body, []byte("\ufeff")), &v) != nil {
		return 0, errors.New("bad body: not JSON")
	}
	for _, key := range keys {
		if v = child(v, key); v == nil {
			return 0, fmt.Errorf("no data: nothing at %q in %s", key, path)
		}
	}
	if text, ok := v.(string); ok && json.Unmarshal([]byte(text), &v) != nil {
		v = nil
	}
	if number, ok := v.(float64); ok {
		return number, nil
	}
	return 0, fmt.Errorf("type: the value at %s is not a number", path)
}

func child(v any, key string) any {
	switch v := v.(type) {
	case map[string]any:
		return v[key]
	case []any:
		i, err := strconv.Atoi(key)
		if i < 0 {
			i += len(v)
		}
		if err == nil && i >= 0 && i < len(v) {
			return v[i]
		}
	}
	return nil
}
