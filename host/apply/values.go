package apply

import (
	"regexp"
	"slices"
	"strconv"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/spec/flagrule"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

var hashName = regexp.MustCompile(`^value-[0-9a-f]{8}$`)

// isNamed reports whether a user chose the name of a value. Files hide generated names.
func isNamed(v *donav1.FlagValue) bool {
	return v.Variant != flagrule.ImplicitName(v.Json) && !hashName.MatchString(v.Variant)
}

// variantUses returns the fields of a flag that hold the name of one of its values.
func variantUses(f *donav1.FlagRule) []*string {
	uses := []*string{&f.DefaultVariant, &f.RolloutVariant}
	for _, t := range f.Targeting {
		uses = append(uses, &t.Variant)
		for _, share := range t.Split {
			uses = append(uses, &share.Variant)
		}
	}
	return uses
}

// literalOf returns a value with the text that a rule has for it.
func literalOf(encoded string) *literal {
	l := &literal{text: encoded, value: decodeJSON(encoded)}
	if s, ok := l.value.(string); ok {
		l.text = s
	}
	return l
}

// canonicalLiteral encodes only the values again that have several spellings.
func canonicalLiteral(encoded string) *literal {
	if value, plain := decodePlain(encoded); plain {
		return &literal{text: encoded, value: value}
	}
	return literalOf(flagrule.Canonical(encoded))
}

// inlineValues returns the values that are written where they are used, by name. An unnamed
// value stays in the list if it is unused, or if its text would select another value.
func inlineValues(f *donav1.FlagRule) map[string]*literal {
	inline, texts, used := map[string]*literal{}, map[string]int{}, map[string]bool{}
	for _, name := range variantUses(f) {
		used[*name] = true
	}
	for _, v := range f.Values {
		l := canonicalLiteral(v.Json)
		if inline[v.Variant], texts[l.text] = l, texts[l.text]+1; v.Variant != l.text {
			texts[v.Variant]++
		}
	}
	if f.Type == donav1.FlagType_FLAG_TYPE_BOOL { // true and false need no list
		if len(inline) == 2 && texts["true"] == 1 && texts["false"] == 1 && len(texts) == 2 {
			return inline
		}
		return nil
	}
	for _, v := range f.Values {
		if isNamed(v) || !used[v.Variant] || texts[inline[v.Variant].text] > 1 {
			delete(inline, v.Variant)
		}
	}
	return inline
}

// inlineRules returns copies of rules that have values in place of generated names.
func (f *flag) inlineRules(rules []*donav1.TargetingRule, inline map[string]*literal) (out []*donav1.TargetingRule) {
	for _, t := range rules {
		t = proto.CloneOf(t)
		if l := inline[t.Variant]; l != nil {
			if t.Variant = l.text; f.Type == donav1.FlagType_FLAG_TYPE_STRING && limits.Name(l.text) != nil {
				t.Variant = strconv.Quote(l.text)
			}
		}
		for _, share := range t.Split {
			if l := inline[share.Variant]; l != nil {
				share.Variant = l.text
			}
		}
		for _, c := range t.Conditions {
			for i := 0; c.GetFlag() != "" && i < len(c.Values); i++ {
				c.Values[i] = f.inlineReference(c.GetFlag(), c.Values[i])
			}
		}
		out = append(out, t)
	}
	return out
}

// inlineReference returns what a condition has for a value of another flag.
func (f *flag) inlineReference(key, name string) string {
	if !hashName.MatchString(name) {
		return name
	}
	if i := slices.IndexFunc(f.others, func(o *donav1.FlagRule) bool { return o.Flag == key }); i >= 0 {
		value, _ := flagrule.ResolveValue(f.others[i], name)
		text := literalOf(value.Json).text
		if back, _ := flagrule.ResolveValue(f.others[i], text); back == value {
			return text
		}
	}
	return name
}

func sameSpelling(a, b *donav1.FlagValue) bool { return a.Variant == b.Variant && a.Json == b.Json }

// keepSpelling gives unchanged values their stored JSON text and generated name, which
// depend on the order of keys. Other flags and exposure counts refer to that name.
func keepSpelling(f, old *donav1.FlagRule) {
	if len(old.Values) == 0 || slices.EqualFunc(f.Values, old.Values, sameSpelling) {
		return
	}
	stored, taken := map[string][]*donav1.FlagValue{}, map[string]bool{}
	for _, v := range old.Values {
		key := flagrule.Canonical(v.Json)
		stored[key] = append(stored[key], v)
	}
	for _, v := range f.Values {
		taken[v.Variant] = true
	}
	uses := variantUses(f)
	for _, v := range f.Values {
		for _, was := range stored[flagrule.Canonical(v.Json)] {
			if was.Variant != v.Variant && (isNamed(v) || isNamed(was) || taken[was.Variant]) {
				continue
			}
			for _, name := range uses {
				if *name == v.Variant {
					*name = was.Variant
				}
			}
			v.Variant, v.Json, taken[was.Variant] = was.Variant, was.Json, true
			break
		}
	}
}
