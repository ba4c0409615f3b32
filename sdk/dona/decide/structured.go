package decide

import (
	"encoding"
	"encoding/json"
	"math"
	"reflect"
	"strconv"
	"strings"

	"github.com/dodona-project/dodona/internal/routing/match"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	maxElements = 1000 // of a list attribute
	maxPointers = 8    // followed to reach a value; stops a cycle
)

// Any returns an attribute for a value of an OpenFeature context or of decoded JSON:
//
//   - Strings, booleans and numbers are scalars. A [json.Number] can be an integer of any size,
//     and an [encoding.TextMarshaler], such as a time or a UUID, is a string.
//   - A slice of up to 1,000 scalars is a list, which matches if any element does.
//   - A map with string keys is an object, which rules read with dotted names.
//   - Nil is a missing attribute.
//
// Any other value is unusable: it satisfies neither a condition nor its negation. Slices and
// maps are not copied, so do not change them while the attribute is in use.
func Any(name string, value any) Attribute {
	a := attributeOf(reflect.ValueOf(value))
	a.name = name
	return a
}

func attributeOf(v reflect.Value) Attribute {
	var marshaler reflect.Value
	for range maxPointers {
		if v.Kind() != reflect.Pointer && v.Kind() != reflect.Interface {
			break
		}
		marshaler, v = v, v.Elem()
	}
	switch {
	case !v.IsValid():
		return Attribute{}
	case v.Type() == reflect.TypeFor[json.Number]():
		return jsonNumber(v.String())
	case v.Kind() == reflect.String:
		return String("", v.String())
	case v.Kind() == reflect.Bool:
		return Bool("", v.Bool())
	case v.CanInt():
		return Int("", v.Int())
	case v.CanUint() && v.Uint() <= math.MaxInt64:
		return Int("", int64(v.Uint()))
	case v.CanUint():
		return Attribute{kind: attributeBigInt, text: strconv.FormatUint(v.Uint(), 10)}
	case v.CanFloat():
		return Float("", v.Float())
	case !marshaler.IsValid():
		marshaler = v
	}
	if m, ok := marshaler.Interface().(encoding.TextMarshaler); ok {
		if text, err := m.MarshalText(); err == nil {
			return String("", string(text))
		}
		return Attribute{kind: attributeUnusable}
	}
	switch k := v.Kind(); {
	case k == reflect.Map && v.Type().Key().Kind() == reflect.String:
		return Attribute{kind: attributeObject, items: new(v)}
	case (k == reflect.Slice || k == reflect.Array) && v.Len() <= maxElements && v.Type().Elem().Kind() != reflect.Uint8:
		return Attribute{kind: attributeList, items: new(v)}
	}
	return Attribute{kind: attributeUnusable}
}

func jsonNumber(text string) Attribute {
	if n, err := strconv.ParseInt(text, 10, 64); err == nil {
		return Int("", n)
	}
	if digits := strings.TrimPrefix(text, "-"); digits != "" && strings.Trim(digits, "0123456789") == "" {
		return Attribute{kind: attributeBigInt, text: text}
	}
	if x, err := strconv.ParseFloat(text, 64); err == nil {
		return Float("", x)
	}
	return Attribute{kind: attributeUnusable}
}

// findNested reads a dotted name from objects. child returns the value of a key. Longer keys
// are tried first, so a literal key with a dot wins.
func findNested(name string, child func(key string) Attribute) *Attribute {
	for dot := strings.LastIndexByte(name, '.'); dot >= 0; dot = strings.LastIndexByte(name[:dot], '.') {
		switch parent := child(name[:dot]); parent.kind {
		case attributeList, attributeUnusable: // it may contain the value, so that is not missing
			return &Attribute{kind: attributeUnusable}
		case attributeObject:
			if a := field(*parent.items, name[dot+1:]); a != nil {
				return a
			}
		}
	}
	return nil
}

// field is find for the keys of an object.
func field(object reflect.Value, name string) *Attribute {
	child := func(key string) Attribute {
		return attributeOf(object.MapIndex(reflect.ValueOf(key).Convert(object.Type().Key())))
	}
	if a := child(name); a.kind != attributeNone {
		return &a
	}
	return findNested(name, child)
}

// testList matches if any element does, but NOT_IN only if all do. An unusable element
// makes the list unusable unless another element decides.
func testList(list reflect.Value, m *match.Matcher) match.Verdict {
	verdict, decisive := match.Missed, match.Matched
	switch m.Operator() {
	case donav1.Condition_OPERATOR_EXISTS:
		return match.Matched
	case donav1.Condition_OPERATOR_NOT_IN:
		verdict, decisive = match.Matched, match.Missed
	case donav1.Condition_OPERATOR_MATCHES:
		length := 0
		for i := range list.Len() {
			length += len(attributeOf(list.Index(i)).text)
		}
		if m.TooLong(length) {
			return match.WrongType
		}
	}
	for i := range list.Len() {
		switch element := attributeOf(list.Index(i)); {
		case element.kind == attributeNone:
		case element.structured():
			verdict = match.WrongType
		default:
			if v := element.test(m); v == decisive {
				return v
			} else if v == match.WrongType {
				verdict = v
			}
		}
	}
	return verdict
}
