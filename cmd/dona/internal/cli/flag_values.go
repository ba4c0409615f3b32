package cli

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/dodona-project/dodona/host/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/shared/flagrule"
	"github.com/dodona-project/dodona/sdk/shared/textfile"
	"github.com/dodona-project/dodona/sdk/shared/units"
)

var flagTypes = map[string]donav1.FlagType{
	"routing": donav1.FlagType_FLAG_TYPE_UNSPECIFIED, "bool": donav1.FlagType_FLAG_TYPE_BOOL, "boolean": donav1.FlagType_FLAG_TYPE_BOOL,
	"string": donav1.FlagType_FLAG_TYPE_STRING, "number": donav1.FlagType_FLAG_TYPE_NUMBER, "json": donav1.FlagType_FLAG_TYPE_JSON,
}

// encodeValue converts a value from the command line to JSON. A string is taken verbatim.
func encodeValue(kind donav1.FlagType, text string) (string, error) {
	var out bytes.Buffer
	first, want := "{[", "a JSON object or array"
	switch {
	case !utf8.ValidString(text):
		return "", fmt.Errorf("must be valid UTF-8, got %s", limits.Quote(text))
	case kind == donav1.FlagType_FLAG_TYPE_STRING:
		encoder := json.NewEncoder(&out)
		encoder.SetEscapeHTML(false)
		err := encoder.Encode(text)
		return strings.TrimSpace(out.String()), err
	case kind == donav1.FlagType_FLAG_TYPE_BOOL:
		b, err := units.Bool(text)
		if err != nil {
			return "", fmt.Errorf("%w, got %s", err, limits.QuoteOrEmpty(text))
		}
		return strconv.FormatBool(b), nil
	case kind == donav1.FlagType_FLAG_TYPE_NUMBER:
		first, want = "-0123456789", "a number such as 25 or -0.5"
	}
	if json.Compact(&out, []byte(textfile.Trim(text))) != nil || strings.IndexAny(out.String(), first) != 0 {
		return "", fmt.Errorf("must be %s, got %s", want, limits.QuoteOrEmpty(text))
	}
	return out.String(), nil
}

// implicitName names a value that has no --define: after itself if possible.
func implicitName(encoded string) string {
	if name := strings.Trim(encoded, `"`); limits.Name(name) == nil {
		return name
	}
	return fmt.Sprintf("value-%.4x", sha256.Sum256([]byte(encoded)))
}

func variantIndex(f *donav1.FlagRule, name string) int {
	return slices.IndexFunc(f.Values, func(v *donav1.FlagValue) bool { return v.Variant == name })
}

// resolveValue interprets text as the name of one of f's variants, or else as a value.
func resolveValue(f *donav1.FlagRule, text string) (*donav1.FlagValue, error) {
	if i := variantIndex(f, text); i >= 0 {
		return f.Values[i], nil
	}
	encoded, err := encodeValue(f.Type, text)
	if i := slices.IndexFunc(f.Values, func(v *donav1.FlagValue) bool { return v.Json == encoded }); i >= 0 {
		return f.Values[i], err
	}
	return &donav1.FlagValue{Variant: implicitName(encoded), Json: encoded}, err
}

// useValue sets *variant to the variant that text stands for, adding it if it is new.
func useValue(f *donav1.FlagRule, option, text string, variant *string) error {
	value, err := resolveValue(f, text)
	if err != nil {
		return usage("%s %v", option, err)
	}
	if *variant = value.Variant; !slices.Contains(f.Values, value) {
		f.Values = append(f.Values, value)
	}
	return nil
}

// useRuleValues resolves the values after the arrows of newly parsed rules.
func useRuleValues(f *donav1.FlagRule) error {
	for _, t := range f.Targeting {
		for _, share := range t.Split {
			if err := useValue(f, "--match: each value of a split", share.Variant, &share.Variant); err != nil {
				return err
			}
		}
		if len(t.Split) > 0 {
			continue
		}
		text, err := t.Variant, error(nil)
		if strings.HasPrefix(text, `"`) {
			text, err = strconv.Unquote(text)
		} else if f.Type == donav1.FlagType_FLAG_TYPE_STRING && strings.ContainsAny(text, " ,") {
			err = strconv.ErrSyntax // probably a split without its keyword, or two rules
		}
		if err != nil {
			return usage(`--match: expected one word, a quoted string or "split VALUE=WEIGHT,..." after "->", got %s`, limits.Quote(t.Variant))
		}
		if err := useValue(f, `--match: the value after "->"`, text, &t.Variant); err != nil {
			return err
		}
	}
	return nil
}

func defineValue(f *donav1.FlagRule, definition string) error {
	name, text, ok := strings.Cut(definition, "=")
	if !ok || limits.Name(name) != nil {
		return usage("--define must be VARIANT=VALUE, got %s", limits.QuoteOrEmpty(definition))
	}
	encoded, err := encodeValue(f.Type, text)
	if err != nil {
		return usage("--define %s %v", name, err)
	}
	if i := variantIndex(f, name); i >= 0 {
		f.Values[i].Json = encoded
	} else {
		f.Values = append(f.Values, &donav1.FlagValue{Variant: name, Json: encoded})
	}
	return nil
}

// pruneValues drops implicitly named values that no flag uses any longer.
func pruneValues(f *donav1.FlagRule, all []*donav1.FlagRule) {
	used := []string{f.DefaultVariant, f.RolloutVariant}
	if f.Type == donav1.FlagType_FLAG_TYPE_BOOL {
		return
	}
	for _, t := range f.Targeting {
		used = append(used, t.Variant)
		for _, share := range t.Split {
			used = append(used, share.Variant)
		}
	}
	for _, other := range all {
		for _, c := range flagrule.AllConditions(other) {
			if c.GetFlag() == f.Flag {
				used = append(used, c.Values...)
			}
		}
	}
	unused := func(v *donav1.FlagValue) bool {
		return v.Variant == implicitName(v.Json) && !slices.Contains(used, v.Variant)
	}
	if kept := slices.DeleteFunc(slices.Clone(f.Values), unused); len(kept) > 0 {
		f.Values = kept
	}
}

// resolveReferences lets flag(NAME) conditions list values as well as variant names. The
// host rejects those that remain unknown.
func resolveReferences(f *donav1.FlagRule, all []*donav1.FlagRule) error {
	for _, c := range flagrule.AllConditions(f) {
		target := findFlag(all, c.GetFlag())
		switch {
		case target == nil:
		case !flagrule.Routes(target):
			for i, text := range c.Values {
				if value, err := resolveValue(target, text); err == nil {
					c.Values[i] = value.Variant
				}
			}
		case slices.Equal(c.Values, []string{"true"}) && target.RolloutVariant != "true" && !slices.Contains(flagrule.Selects(target), "true"):
			return usage("%s is a routing flag, not a bool flag; write flag(%[1]s) in VARIANT", target.Flag)
		}
	}
	return nil
}
