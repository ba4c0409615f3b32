package flagrule

import (
	"fmt"
	"slices"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// TargetingKey is OpenFeature's name for the unit. Providers do not pass it as an attribute.
const TargetingKey = "targetingKey"

// A Mistake is a valid prerequisite, rule or percentage that cannot do what it says.
type Mistake struct {
	Text string // names the part, and ends with the fix
	// Rule is an index into Targeting. Its length stands for the percentage, and -1 for a prerequisite.
	Rule int

	part     *donav1.FlagRule // has only what the mistake is in
	hiddenBy *donav1.FlagRule // has only the rule that matches first; nil if the part is reachable
}

// NewMistakes returns the mistakes that a change brings to a flag or segment. old is nil for a new one.
//
// What is stored stays, so that it never blocks another edit. A new rule may also hide stored ones, as
// "100% -> false" does in an emergency. Reordering stored rules must not hide one.
func NewMistakes(old, next *donav1.FlagRule) []Mistake {
	all := mistakes(next)
	if len(all) == 0 {
		return nil
	}
	stored := partsOf(old)
	wasHidden := parts{}
	for _, m := range shadowedRules(old) {
		wasHidden.add(m.part)
	}
	return slices.DeleteFunc(all, func(m Mistake) bool {
		reordered := m.hiddenBy != nil && stored.has(m.hiddenBy) && !wasHidden.has(m.part)
		return stored.has(m.part) && !reordered
	})
}

// Contains reports whether f, which may be nil, has all the prerequisites and rules of part.
func Contains(f, part *donav1.FlagRule) bool { return partsOf(f).has(part) }

// parts is a set of prerequisites, rules and percentages.
type parts map[string]bool

func partsOf(f *donav1.FlagRule) parts {
	p := parts{}
	p.add(f)
	return p
}

func (p parts) add(f *donav1.FlagRule) {
	for _, key := range partKeys(f) {
		p[key] = true
	}
}

func (p parts) has(f *donav1.FlagRule) bool {
	return !slices.ContainsFunc(partKeys(f), func(key string) bool { return !p[key] })
}

// partKeys spells each part as an export does, which may differ from what a client once stored.
func partKeys(f *donav1.FlagRule) (keys []string) {
	normalize := func(conditions ...*donav1.Condition) []*donav1.Condition {
		if parsed, err := ParseConditions(FormatConditions(conditions...)); err == nil { // parsing rewrites dates
			return parsed
		}
		return conditions
	}
	for _, c := range f.GetPrerequisites() {
		keys = append(keys, "require "+FormatConditions(normalize(c)...))
	}
	for _, t := range f.GetTargeting() {
		rule := &donav1.TargetingRule{Conditions: normalize(Conditions(t)...), Variant: t.GetVariant(), Split: t.GetSplit(), Bucketing: t.GetBucketing()}
		keys = append(keys, "match "+Format(rule))
	}
	if points := 100*f.GetRolloutPercent() + f.GetRolloutFraction(); points > 0 {
		keys = append(keys, fmt.Sprint("percent ", points, " ", f.GetRolloutVariant()))
	}
	return keys
}

// partAt returns a flag with only the rule at an index, or with only the percentage that follows the rules.
func partAt(f *donav1.FlagRule, index int) *donav1.FlagRule {
	if index == len(f.Targeting) {
		return &donav1.FlagRule{RolloutPercent: f.RolloutPercent, RolloutFraction: f.RolloutFraction, RolloutVariant: f.RolloutVariant}
	}
	return &donav1.FlagRule{Targeting: f.Targeting[index : index+1]}
}

func mistakes(f *donav1.FlagRule) []Mistake {
	all := shadowedRules(f)
	for i, c := range f.GetPrerequisites() {
		for _, text := range nonEmpty(notationMistake(c), targetingKeyMistake(c)) {
			part := &donav1.FlagRule{Prerequisites: []*donav1.Condition{c}}
			all = append(all, Mistake{Text: fmt.Sprintf("prerequisite %d %s", i+1, text), Rule: -1, part: part})
		}
	}
	for i, t := range f.GetTargeting() {
		var texts []string
		for _, c := range Conditions(t) {
			texts = append(texts, notationMistake(c), targetingKeyMistake(c))
		}
		texts = append(texts, targetingKeyMistake(&donav1.Condition{Bucketing: t.GetBucketing()}))
		for _, text := range nonEmpty(texts...) {
			all = append(all, Mistake{Text: fmt.Sprintf("rule %d %s", i+1, text), Rule: i, part: partAt(f, i)})
		}
	}
	return all
}

func nonEmpty(texts ...string) []string {
	return slices.Compact(slices.DeleteFunc(texts, func(text string) bool { return text == "" }))
}

func targetingKeyMistake(c *donav1.Condition) string {
	const missing = "the attribute targetingKey, which is always missing with OpenFeature and OFREP"
	switch TargetingKey {
	case c.GetAttribute():
		return "tests " + missing + "; write @unit instead"
	case c.GetBucketing().GetAttribute():
		return "hashes " + missing + `; remove "by targetingKey" to hash the unit`
	}
	return ""
}
