package decide

import (
	"encoding/json"
	"strconv"
	"strings"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Value is the value of a value flag. The typed methods return their argument if the
// Value is nil or has another type.
type Value struct {
	json    string
	decoded any
}

// JSON returns the value encoded as JSON, or "null" for a nil Value.
func (v *Value) JSON() string {
	if v == nil {
		return "null"
	}
	return v.json
}

// Any returns a bool, string, int64, float64, map[string]any or []any, or nil for a nil
// Value. Maps and slices are shared and must not be changed.
func (v *Value) Any() any {
	if v == nil {
		return nil
	}
	return v.decoded
}

// Bool returns a boolean value.
func (v *Value) Bool(fallback bool) bool { return valueOr(v, fallback) }

// Text returns a string value.
func (v *Value) Text(fallback string) string { return valueOr(v, fallback) }

// Int returns a number that is an integer.
func (v *Value) Int(fallback int64) int64 { return valueOr(v, fallback) }

// Float returns a number.
func (v *Value) Float(fallback float64) float64 {
	if n, ok := v.Any().(int64); ok {
		return float64(n)
	}
	return valueOr(v, fallback)
}

func valueOr[T any](v *Value, fallback T) T {
	if typed, ok := v.Any().(T); ok {
		return typed
	}
	return fallback
}

// parseValue decodes JSON. The type is unspecified for null and for invalid JSON.
func parseValue(text string) (v *Value, kind donav1.FlagType) {
	v = &Value{json: text}
	if json.Unmarshal([]byte(text), &v.decoded) != nil || v.decoded == nil {
		return nil, kind
	}
	switch decoded := v.decoded.(type) {
	case bool:
		return v, donav1.FlagType_FLAG_TYPE_BOOL
	case string:
		return v, donav1.FlagType_FLAG_TYPE_STRING
	case float64:
		if n, err := strconv.ParseInt(strings.TrimSpace(text), 10, 64); err == nil {
			v.decoded = n
		} else if n, ok := exactInt(decoded); ok {
			v.decoded = n
		}
		return v, donav1.FlagType_FLAG_TYPE_NUMBER
	}
	return v, donav1.FlagType_FLAG_TYPE_JSON
}

// exactInt converts a float that represents one integer only.
func exactInt(x float64) (int64, bool) {
	return int64(x), x >= -(1<<53) && x <= 1<<53 && x == float64(int64(x))
}
