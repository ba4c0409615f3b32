package flagcmd

import (
	"slices"
	"strings"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

var flagTypes = map[string]donav1.FlagType{
	"routing": donav1.FlagType_FLAG_TYPE_UNSPECIFIED, "bool": donav1.FlagType_FLAG_TYPE_BOOL, "boolean": donav1.FlagType_FLAG_TYPE_BOOL,
	"string": donav1.FlagType_FLAG_TYPE_STRING, "number": donav1.FlagType_FLAG_TYPE_NUMBER, "json": donav1.FlagType_FLAG_TYPE_JSON,
}

func variantIndex(f *donav1.FlagRule, name string) int {
	return slices.IndexFunc(f.Values, func(v *donav1.FlagValue) bool { return v.Variant == name })
}

// useValue sets *variant to the variant that text stands for, adding it if it is new.
func useValue(f *donav1.FlagRule, option, text string, variant *string) error {
	value, err := flagrule.ResolveValue(f, text)
	if err != nil {
		return cliapp.Usagef("%s %v, got %s", option, err, limits.QuoteOrEmpty(text))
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
		text, err := flagrule.UnquoteResult(f.Type, t.Variant)
		if err != nil {
			return cliapp.Usagef("--match: %v, got %s", err, limits.Quote(t.Variant))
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
		return cliapp.Usagef("--define must be VARIANT=VALUE, got %s", limits.QuoteOrEmpty(definition))
	}
	encoded, err := flagrule.EncodeValue(f.Type, text)
	if err != nil {
		return cliapp.Usagef("--define %s %v, got %s", name, err, limits.QuoteOrEmpty(text))
	}
	if i := variantIndex(f, name); i >= 0 {
		f.Values[i].Json = encoded
	} else {
		f.Values = append(f.Values, &donav1.FlagValue{Variant: name, Json: encoded})
	}
	return nil
}

// pruneValues drops implicitly named values that no flag uses any longer, except those
// that the command defines.
func pruneValues(f *donav1.FlagRule, all []*donav1.FlagRule, definitions []string) {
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
	for _, definition := range definitions {
		name, _, _ := strings.Cut(definition, "=")
		used = append(used, name)
	}
	for _, other := range all {
		for _, c := range flagrule.AllConditions(other) {
			if c.GetFlag() == f.Flag {
				used = append(used, c.Values...)
			}
		}
	}
	unused := func(v *donav1.FlagValue) bool {
		return v.Variant == flagrule.ImplicitName(v.Json) && !slices.Contains(used, v.Variant)
	}
	if kept := slices.DeleteFunc(slices.Clone(f.Values), unused); len(kept) > 0 {
		f.Values = kept
	}
}

func resolveReferences(f *donav1.FlagRule, all []*donav1.FlagRule) error {
	for _, c := range flagrule.AllConditions(f) {
		if err := flagrule.ResolveReference(c, findFlag(all, c.GetFlag())); err != nil {
			return cliapp.Usagef("%v", err)
		}
	}
	return nil
}
