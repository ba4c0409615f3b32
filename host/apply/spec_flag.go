package apply

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"strconv"

	"go.yaml.in/yaml/v3"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/service/flags"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/strict"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const maxFlagValues = 128

// flag is a flag or a segment.
type flag struct {
	donav1.FlagRule
	info   donav1.FlagInfo
	others []*donav1.FlagRule // of the service, to write the values that conditions refer to

	source          strict.Value // the mapping in the file
	misleadingNames bool         // the file allows them
	disabledByFile  bool         // this apply or an earlier one disables it
}

// RenderFlag returns a flag or segment as a service file has it below its name, in YAML
// and in JSON. info may be nil. Both results are empty if rule is nil. A flag(NAME)
// condition shows the names of the other flag's values, including generated ones.
func RenderFlag(rule *donav1.FlagRule, info *donav1.FlagInfo) (asYAML, asJSON string) {
	if rule == nil {
		return "", ""
	}
	c := copyFlag(rule, info, nil).codec()
	return render(c), encodeJSON(jsonValue(c.write()))
}

// codec binds a complete flag or segment.
func (f *flag) codec() codec {
	if flagrule.IsSegment(&f.FlagRule) {
		return segmentCodec(f)
	}
	return flagCodec(f)
}

func (f *flag) infoFields() []field {
	return []field{
		{"description", text(&f.info.Description, nil).within("up to 1,024 bytes"), "What it is for. If you omit the key, the stored text is kept, or deleted with `--prune`."},
		{"owner", text(&f.info.Owner, nil).within("up to 256 bytes"), "The responsible team or person. If you omit the key, the stored text is kept, or deleted with `--prune`."},
	}
}

// checkFlag validates a definition before its name and service are known, and before the
// values in its flag(NAME) conditions are resolved to names.
func checkFlag(rule *donav1.FlagRule, info *donav1.FlagInfo) error {
	f := proto.CloneOf(rule)
	if f.Service, f.Flag = "service", "flag"; flagrule.IsSegment(f) {
		f.Flag = flagrule.SegmentPrefix + f.Flag
	}
	for _, c := range flagrule.AllConditions(f) {
		for i := 0; c.GetFlag() != "" && i < len(c.Values); i++ {
			c.Values[i] = flagrule.ImplicitName(c.Values[i])
		}
	}
	return flags.Check(&donav1.SetFlagRequest{Rule: f, Info: info})
}

// ruleCodec binds a rule in the syntax of dona flag set --match.
func ruleCodec(p **donav1.TargetingRule, parse func(string) (*donav1.TargetingRule, error)) codec {
	c := text(new(string), func(line string) (err error) {
		if *p, err = parse(line); err != nil {
			return err
		}
		var invalid *refusal.Error
		t := *p
		tests := &donav1.TargetingRule{Attribute: t.Attribute, Operator: t.Operator, Values: t.Values, Conditions: t.Conditions, Variant: "any"}
		if errors.As(checkFlag(&donav1.FlagRule{Targeting: []*donav1.TargetingRule{tests}}, nil), &invalid) {
			return errors.New(lastKey(fileKeys(invalid.Field)) + " " + invalid.Text)
		}
		return nil
	})
	c.write = func() *yaml.Node {
		line := flagrule.Format(*p)
		if !slices.ContainsFunc(flagrule.Conditions(*p), mayBeRewritten) {
			return stringNode(line)
		}
		if normalized, err := parse(line); err == nil {
			line = flagrule.Format(normalized)
		}
		return stringNode(line)
	}
	return c
}

// mayBeRewritten reports whether parsing may change a condition, as it does dates and versions.
// It leaves a list of strings, which can have megabytes, as it is.
func mayBeRewritten(c *donav1.Condition) bool {
	return c.Operator != donav1.Condition_OPERATOR_IN && c.Operator != donav1.Condition_OPERATOR_UNSPECIFIED
}

// rules binds a list of rules, and explains a rule that YAML has split at its commas.
func rules(p *[]*donav1.TargetingRule, bind func(**donav1.TargetingRule) codec) codec {
	c := list(p, limits.TargetingRules, bind)
	readItems := c.read
	c.read = func(v strict.Value) {
		fragment := func(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.Style == 0 }
		if n := v.Node(); !v.Valid(readItems) && n.Style == yaml.FlowStyle && len(*p) > 1 && slices.ContainsFunc(n.Content, fragment) {
			v.Refuse("a comma inside [...] starts a new rule; quote any rule that contains one")
		}
	}
	return c
}

func targetingCodec(p **donav1.TargetingRule) codec { return ruleCodec(p, flagrule.Parse) }

func conditionsCodec(p **donav1.TargetingRule) codec {
	return ruleCodec(p, func(line string) (*donav1.TargetingRule, error) {
		conditions, err := flagrule.ParseConditions(line)
		return &donav1.TargetingRule{Conditions: conditions}, err
	})
}

func segmentCodec(f *flag) codec {
	match := f.inlineRules(f.Targeting, nil)
	return object(append(f.infoFields(),
		field{"match", rules(&match, conditionsCodec), "Conditions, such as `email ends_with @example.com`. A user is in the segment if any item matches."},
	)).then(func(v strict.Value) {
		f.Type, f.Targeting, f.source = donav1.FlagType_FLAG_TYPE_SEGMENT, match, v
		reject(v, checkFlag(&f.FlagRule, &f.info))
	})
}

// A literal is a flag value or a variant's name. It is interpreted once the flag's type is known.
type literal struct {
	text  string
	value any // what is written
	at    strict.Value
}

func literalCodec(l *literal) codec {
	return codec{
		read: func(v strict.Value) {
			switch l.at = v; {
			case v.Node().Kind != yaml.ScalarNode:
				l.text = encodeJSON(readJSON(v, 0))
			case v.Node().Style == yaml.DoubleQuotedStyle: // may contain NUL
				l.text = v.Node().Value
			default:
				v.String(&l.text, nil)
			}
		},
		write:  func() *yaml.Node { return jsonNode(l.value) },
		schema: func() schema { return schema{} },
		shape:  scalar("value"),
	}
}

// flagForm holds the keys of a flag that have no direct counterpart in a FlagRule.
type flagForm struct {
	*flag
	values          map[string]*literal
	fallback, value *literal
	noDefault       bool
	allowUnnamed    bool
	misleading      bool
	variant         string
	points          uint32
	require, match  []*donav1.TargetingRule
}

func formOf(f *flag) *flagForm {
	form := &flagForm{flag: f, values: map[string]*literal{}, points: rolloutShare(&f.FlagRule)}
	for _, c := range f.Prerequisites {
		form.require = append(form.require, &donav1.TargetingRule{Conditions: []*donav1.Condition{c}})
	}
	inline := inlineValues(&f.FlagRule)
	form.require, form.match = f.inlineRules(form.require, nil), f.inlineRules(f.Targeting, inline)
	if flagrule.Routes(&f.FlagRule) {
		form.variant = f.RolloutVariant
		return form
	}
	for _, v := range f.Values {
		if inline[v.Variant] == nil {
			form.values[v.Variant] = &literal{value: decodeJSON(v.Json)}
		}
		form.misleading = form.misleading || flagrule.CheckValueName(&f.FlagRule, v.Variant) != nil
	}
	reference := func(variant string) *literal {
		if variant == "" {
			return nil
		}
		return cmp.Or(inline[variant], &literal{value: variant})
	}
	form.fallback, form.value, form.noDefault = reference(f.DefaultVariant), reference(f.RolloutVariant), f.DefaultVariant == ""
	form.allowUnnamed = len(inline) > 0 && slices.ContainsFunc(f.Values, isNamed)
	return form
}

func flagCodec(target *flag) codec {
	f := formOf(target)
	c := object(append(f.infoFields(), []field{
		{"server_only", boolean(&f.info.ServerOnly), "Hides the flag from evaluator tokens without `--server-flags`, such as those of browsers, and from other services that `sharing.consumers` does not name. If you omit the key, the stored value is kept, even with `--prune`."},
		{"type", enum(&f.Type, "routing", "bool", "string", "number", "json"), "A routing flag sends requests to a variant. The other types return a value to your code. Changing the type requires `--prune`. Default: `routing`."},
		{"values", named(f.values, maxFlagValues, literalCodec), "Names for the flag's values, such as `{small: 20, large: 50}`. The flag can serve only these, unless you set `allow_unnamed` or each value is its own name."},
		{"allow_unnamed", boolean(&f.allowUnnamed), "Also accepts values that are not listed in `values`."},
		{"misleading_names", boolean(&f.misleading), "Accepts a name that reads as a different value, such as the name `20` for the value 25. `dona export` sets it for a flag that has one."},
		{"default", optional(&f.fallback, literalCodec).with(notNull), "The value that is served if nothing matches, or if the flag is disabled. A string, number or json flag requires this key or `no_default`. Default: `false` for a bool flag."},
		{"no_default", boolean(&f.noDefault), "Gives the flag no default, so that callers use the one in their code."},
		{"require", rules(&f.require, conditionsCodec).within("up to 32 conditions").with(notNull), "Prerequisites, such as `flag(new-ui)`. Unless all match, `match` and `percent` do not apply."},
		{"match", rules(&f.match, targetingCodec), "Targeting rules, such as `country in CH,DE -> true`. The first rule that matches decides."},
		{"percent", percentage(&f.points).with(notNull), "The share of users that get `variant` or `value`, if no rule matches them. Default: `0%`."},
		{"variant", text(&f.variant, limits.Name), "For a routing flag, the variant that `percent` selects."},
		{"value", optional(&f.value, literalCodec).with(notNull), "For a value flag, the value that `percent` selects. Default: for a bool flag, the opposite of `default`."},
		{"disabled", boolean(&f.Disabled), "Serves the default to all users, or routes nothing. `false` enables a flag that a file disabled. Any other disabled flag stays off until you apply with `--enable`."},
	}...))
	readKeys := c.read
	c.read = func(v strict.Value) {
		valid := v.Valid(readKeys)
		if f.Type >= 0 && v.Valid(f.resolve) && valid {
			reject(v, checkFlag(&f.FlagRule, &f.info))
		}
	}
	return c
}

// resolve completes the FlagRule from the keys that were valid.
func (f *flagForm) resolve(v strict.Value) {
	f.RolloutPercent, f.RolloutFraction, f.RolloutVariant = f.points/100, f.points%100, f.variant
	f.Targeting, f.source, f.misleadingNames = f.match, v, f.misleading
	for _, t := range f.require {
		f.Prerequisites = append(f.Prerequisites, t.GetConditions()...)
	}
	if !flagrule.Routes(&f.FlagRule) {
		f.defineValues()
		f.resolveDefaults(v)
		f.resolveResults(v)
		return
	}
	for _, key := range []string{"values", "allow_unnamed", "misleading_names", "default", "no_default", "value"} {
		if has(v, key) {
			locate(v, key).Refuse("applies only to value flags; set type to bool, string, number or json")
		}
	}
	if f.points > 0 && !has(v, "variant") && !has(v, "value") {
		locate(v, "percent").Refuse("requires variant, or a type for a value flag")
	}
}

func (f *flagForm) defineValues() {
	if len(f.values) == 0 && f.Type == donav1.FlagType_FLAG_TYPE_BOOL {
		f.Values = []*donav1.FlagValue{{Variant: "false", Json: "false"}, {Variant: "true", Json: "true"}}
	}
	for _, name := range slices.Sorted(maps.Keys(f.values)) {
		value := &donav1.FlagValue{Variant: name}
		if l := f.values[name]; l != nil && f.fits(l) {
			var err error
			if value.Json, err = flagrule.EncodeValue(f.Type, l.text); err != nil {
				l.at.Refuse("%v, got %s", err, limits.QuoteOrEmpty(l.text))
			}
		}
		f.Values = append(f.Values, value)
	}
	f.allowUnnamed = f.allowUnnamed || !slices.ContainsFunc(f.Values, isNamed)
}

// fits rejects a list or mapping in a flag that is not JSON.
func (f *flagForm) fits(l *literal) bool {
	ok := f.Type == donav1.FlagType_FLAG_TYPE_JSON || l.at.Node().Kind == yaml.ScalarNode
	if !ok {
		l.at.Refuse("must be a single value in a %s flag; quote it, or use type json", flagrule.TypeName(f.Type))
	}
	return ok
}

// use returns the variant that a name or value stands for, and adds it if it is new.
func (f *flagForm) use(at strict.Value, text string) string {
	value, err := flagrule.ResolveValue(&f.FlagRule, text)
	switch {
	case err == nil && slices.Contains(f.Values, value):
	case !f.allowUnnamed:
		at.Refuse("%s is not among the flag's values; add it to values, or set allow_unnamed: true", limits.Quote(text))
	case err != nil:
		at.Refuse("the value %v, got %s", err, limits.QuoteOrEmpty(text))
	default:
		f.Values = append(f.Values, value)
	}
	return value.Variant
}

func (f *flagForm) resolveDefaults(v strict.Value) {
	isBool := f.Type == donav1.FlagType_FLAG_TYPE_BOOL
	switch {
	case f.noDefault && f.fallback != nil:
		f.fallback.at.Refuse("cannot be combined with no_default")
	case f.fallback != nil && f.fits(f.fallback):
		f.DefaultVariant = f.use(f.fallback.at, f.fallback.text)
	case f.noDefault || has(v, "default"):
	case isBool:
		f.DefaultVariant = f.use(v, "false")
	default:
		v.Refuse("requires default, or no_default: true")
	}
	switch {
	case f.variant != "":
		locate(v, "variant").Refuse("applies only to routing flags; use value")
	case f.value != nil && f.fits(f.value):
		f.RolloutVariant = f.use(f.value.at, f.value.text)
	case !has(v, "percent") || has(v, "value"):
	case isBool:
		fallback, _ := flagrule.ResolveValue(&f.FlagRule, cmp.Or(f.DefaultVariant, "false"))
		f.RolloutVariant = f.use(v, strconv.FormatBool(fallback.Json != "true"))
	case f.points > 0:
		locate(v, "percent").Refuse("requires value")
	}
}

func (f *flagForm) resolveResults(v strict.Value) {
	for i, t := range f.Targeting {
		at := locate(v, "match", strconv.Itoa(i))
		for _, share := range t.GetSplit() {
			share.Variant = f.use(at, share.Variant)
		}
		if t.GetVariant() == "" {
			continue
		}
		if text, err := flagrule.UnquoteResult(f.Type, t.Variant); err != nil {
			at.Refuse("%v, got %s", err, limits.Quote(t.Variant))
		} else {
			t.Variant = f.use(at, text)
		}
	}
}

func rolloutShare(f *donav1.FlagRule) uint32 {
	return 100*f.GetRolloutPercent() + f.GetRolloutFraction()
}
