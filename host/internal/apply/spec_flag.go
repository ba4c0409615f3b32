package apply

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"strconv"

	"go.yaml.in/yaml/v3"

	"github.com/dodona-project/dodona/host/config/strict"
	"github.com/dodona-project/dodona/host/limits"
	"github.com/dodona-project/dodona/host/refusal"
	"github.com/dodona-project/dodona/host/service"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/shared/flagrule"
)

const maxFlagValues = 128

// flag is a flag or a segment.
type flag struct {
	donav1.FlagRule
	info         donav1.FlagInfo
	setsDisabled bool // the file has the key
}

// RenderFlag returns a flag or segment as a service file has it below its name, in YAML
// and in JSON. info may be nil. Both results are empty if rule is nil.
func RenderFlag(rule *donav1.FlagRule, info *donav1.FlagInfo) (asYAML, asJSON string) {
	if rule == nil {
		return "", ""
	}
	bind := flagCodec
	if flagrule.IsSegment(rule) {
		bind = segmentCodec
	}
	c := bind(copyFlag(rule, info))
	return render(c), encodeJSON(jsonValue(c.write()))
}

func (f *flag) infoFields() []field {
	return []field{
		{"description", text(&f.info.Description, nil), "What it is for. If omitted, it is kept, or deleted with --prune."},
		{"owner", text(&f.info.Owner, nil), "The responsible team or person. If omitted, it is kept, or deleted with --prune."},
	}
}

// checkFlag validates a definition before its name and service are known.
func checkFlag(f *donav1.FlagRule) error {
	if f.Service, f.Flag = "service", "flag"; flagrule.IsSegment(f) {
		f.Flag = flagrule.SegmentPrefix + f.Flag
	}
	return service.CheckFlag(&donav1.SetFlagRequest{Rule: f})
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
		if errors.As(checkFlag(&donav1.FlagRule{Targeting: []*donav1.TargetingRule{tests}}), &invalid) {
			return errors.New(lastKey(fileKeys(invalid.Field)) + " " + invalid.Text)
		}
		return nil
	})
	c.write = func() *yaml.Node {
		line := flagrule.Format(*p)
		if normalized, err := parse(line); err == nil { // parsing rewrites dates
			line = flagrule.Format(normalized)
		}
		return stringNode(line)
	}
	return c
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
	return object(append(f.infoFields(),
		field{"match", rules(&f.Targeting, conditionsCodec), "Conditions, such as: email ends_with @example.com. Any item may match."},
	)).then(func(v strict.Value) {
		f.Type = donav1.FlagType_FLAG_TYPE_SEGMENT
		reject(v, checkFlag(&f.FlagRule))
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
	}
}

// flagForm holds the keys of a flag that have no direct counterpart in a FlagRule.
type flagForm struct {
	*flag
	values          map[string]*literal
	fallback, value *literal
	noDefault       bool
	variant         string
	points          uint32
	require         []*donav1.TargetingRule
}

func formOf(f *flag) *flagForm {
	form := &flagForm{flag: f, values: map[string]*literal{}, points: rolloutShare(&f.FlagRule)}
	for _, c := range f.Prerequisites {
		form.require = append(form.require, &donav1.TargetingRule{Conditions: []*donav1.Condition{c}})
	}
	if flagrule.Routes(&f.FlagRule) {
		form.variant = f.RolloutVariant
		return form
	}
	plainBool := f.Type == donav1.FlagType_FLAG_TYPE_BOOL && len(f.Values) == 2
	for _, v := range f.Values {
		form.values[v.Variant] = &literal{value: decodeJSON(v.Json)}
		plainBool = plainBool && v.Variant == encodeJSON(form.values[v.Variant].value)
	}
	reference := func(variant string) *literal {
		if plainBool || variant == "" {
			return form.values[variant]
		}
		return &literal{value: variant}
	}
	form.fallback, form.value, form.noDefault = reference(f.DefaultVariant), reference(f.RolloutVariant), f.DefaultVariant == ""
	if plainBool {
		clear(form.values)
	}
	return form
}

func flagCodec(target *flag) codec {
	f := formOf(target)
	c := object(append(f.infoFields(), []field{
		{"server_only", boolean(&f.info.ServerOnly), "Hide the flag from the OFREP tokens of browsers. If omitted, it keeps its state, even with --prune."},
		{"type", enum(&f.Type, "routing", "bool", "string", "number", "json"), "A routing flag (the default) selects endpoints. The other types return a value."},
		{"values", named(f.values, maxFlagValues, literalCodec), "Named values. If present, the flag can serve only these."},
		{"default", optional(&f.fallback, literalCodec).with(notNull), "Value served if nothing matches or the flag is disabled. Default for bool: false."},
		{"no_default", boolean(&f.noDefault), "Use the default in the caller's code."},
		{"require", rules(&f.require, conditionsCodec).with(notNull), "Prerequisites, such as: flag(new-ui). All must match."},
		{"match", rules(&f.Targeting, targetingCodec), "Targeting rules, as in dona flag set --match. The first match wins."},
		{"percent", percentage(&f.points).with(notNull), "Share of the remaining users that get variant or value."},
		{"variant", text(&f.variant, limits.Name), "Routing flags: the variant for percent."},
		{"value", optional(&f.value, literalCodec).with(notNull), "Value flags: the value for percent. Default for bool: the opposite of default."},
		{"disabled", boolean(&f.Disabled).then(func(strict.Value) { f.setsDisabled = true }), "Kill switch. If omitted, it keeps its state, even with --prune."},
	}...))
	readKeys := c.read
	c.read = func(v strict.Value) {
		valid := v.Valid(readKeys)
		if f.Type >= 0 && v.Valid(f.resolve) && valid {
			reject(v, checkFlag(&f.FlagRule))
		}
	}
	return c
}

// resolve completes the FlagRule from the keys that were valid.
func (f *flagForm) resolve(v strict.Value) {
	f.RolloutPercent, f.RolloutFraction, f.RolloutVariant = f.points/100, f.points%100, f.variant
	for _, t := range f.require {
		f.Prerequisites = append(f.Prerequisites, t.GetConditions()...)
	}
	if !flagrule.Routes(&f.FlagRule) {
		f.defineValues()
		f.resolveDefaults(v)
		f.resolveResults(v)
		return
	}
	for _, key := range []string{"values", "default", "no_default", "value"} {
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
	case len(f.values) > 0:
		at.Refuse("%s is not among the flag's values", limits.Quote(text))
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
