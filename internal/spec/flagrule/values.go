package flagrule

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/dodona-project/dodona/internal/text/textfile"
	"github.com/dodona-project/dodona/internal/text/units"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// EncodeValue converts a value as a user writes it to JSON. A string is taken verbatim.
// The error does not quote the input.
func EncodeValue(kind donav1.FlagType, text string) (string, error) {
	var out bytes.Buffer
	first, want := "{[", "a JSON object or array"
	switch {
	case !utf8.ValidString(text):
		return "", errors.New("must be valid UTF-8")
	case kind == donav1.FlagType_FLAG_TYPE_STRING:
		encoder := json.NewEncoder(&out)
		encoder.SetEscapeHTML(false)
		err := encoder.Encode(text)
		return strings.TrimSpace(out.String()), err
	case kind == donav1.FlagType_FLAG_TYPE_BOOL:
		b, err := units.Bool(text)
		if err != nil {
			return "", err
		}
		return strconv.FormatBool(b), nil
	case kind == donav1.FlagType_FLAG_TYPE_NUMBER:
		first, want = "-0123456789", "a number such as 25 or -0.5"
	}
	if json.Compact(&out, []byte(textfile.Trim(text))) != nil || strings.IndexAny(out.String(), first) != 0 {
		return "", errors.New("must be " + want)
	}
	return out.String(), nil
}

const maxVariantName = 128

var variantName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]*$`)

// ImplicitName names a value that the user did not name: after itself if possible.
func ImplicitName(encoded string) string {
	if name := strings.Trim(encoded, `"`); len(name) <= maxVariantName && variantName.MatchString(name) {
		return name
	}
	return fmt.Sprintf("value-%.4x", sha256.Sum256([]byte(encoded)))
}

// HasHashName reports whether v has an implicit name that does not show its value.
func HasHashName(v *donav1.FlagValue) bool {
	return v.Variant != strings.Trim(v.Json, `"`) && v.Variant == ImplicitName(v.Json)
}

// ResolveValue interprets text as the name of one of f's variants, or else as a value.
// The result is never nil, and is not in f.Values if the value is new.
func ResolveValue(f *donav1.FlagRule, text string) (*donav1.FlagValue, error) {
	if i := slices.IndexFunc(f.Values, func(v *donav1.FlagValue) bool { return v.Variant == text }); i >= 0 {
		return f.Values[i], nil
	}
	encoded, err := EncodeValue(f.Type, text)
	canonical := Canonical(encoded)
	if i := slices.IndexFunc(f.Values, func(v *donav1.FlagValue) bool { return v.Json == encoded || v.Json == canonical }); i >= 0 {
		return f.Values[i], err
	}
	return &donav1.FlagValue{Variant: ImplicitName(encoded), Json: encoded}, err
}

// Canonical sorts the keys of a JSON value and normalizes its spacing and escapes.
// Numbers keep their digits. Invalid JSON is returned as it is.
func Canonical(encoded string) string {
	var value any
	var out strings.Builder
	decoder, encoder := json.NewDecoder(strings.NewReader(encoded)), json.NewEncoder(&out)
	decoder.UseNumber()
	encoder.SetEscapeHTML(false)
	if decoder.Decode(&value) != nil || encoder.Encode(value) != nil {
		return encoded
	}
	return strings.TrimSpace(out.String())
}

// CheckValueName returns an error if name is the name of one of f's values and reads as a
// different value, as in 20=25. Any name reads as a string, so a string flag is checked
// only against its own values. f may be nil.
func CheckValueName(f *donav1.FlagRule, name string) error {
	i := slices.IndexFunc(f.GetValues(), func(v *donav1.FlagValue) bool { return v.Variant == name })
	literal, _ := EncodeValue(f.GetType(), name) // empty if the name is not a value of this type
	if i < 0 || literal == "" {
		return nil
	}
	actual := Canonical(f.Values[i].Json)
	misleading := literal != actual
	switch f.Type {
	case donav1.FlagType_FLAG_TYPE_STRING:
		misleading = misleading && slices.ContainsFunc(f.Values, func(v *donav1.FlagValue) bool { return v.Json == literal })
	case donav1.FlagType_FLAG_TYPE_NUMBER: // 1.0 is 1
		a, _ := strconv.ParseFloat(literal, 64)
		b, _ := strconv.ParseFloat(actual, 64)
		misleading = a != b
	}
	if misleading {
		return fmt.Errorf("the name %s reads as a value but stands for %.60s", name, actual)
	}
	return nil
}

// UnquoteResult returns the name or value that follows the arrow in a value flag's rule.
func UnquoteResult(kind donav1.FlagType, text string) (_ string, err error) {
	if strings.HasPrefix(text, `"`) {
		text, err = strconv.Unquote(text)
	} else if kind == donav1.FlagType_FLAG_TYPE_STRING && strings.ContainsAny(text, " ,") {
		err = strconv.ErrSyntax // probably a split without its keyword, or two rules
	}
	if err != nil {
		return "", errors.New(`expected one word, a quoted string or "split VALUE=WEIGHT,..." after "->"`)
	}
	return text, nil
}

// ResolveReference lets a flag(NAME) condition list values as well as variant names of
// its target, which may be nil. [Graph.Check] rejects those that remain unknown.
func ResolveReference(c *donav1.Condition, target *donav1.FlagRule) error {
	switch {
	case target == nil:
	case !Routes(target):
		for i, text := range c.Values {
			if value, err := ResolveValue(target, text); err == nil {
				c.Values[i] = value.Variant
			}
		}
	case slices.Equal(c.Values, []string{"true"}) && target.RolloutVariant != "true" && !slices.Contains(Selects(target), "true"):
		return fmt.Errorf("%s is a routing flag, not a bool flag; write flag(%[1]s) in VARIANT", target.Flag)
	}
	return nil
}
