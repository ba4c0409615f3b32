package flagrule

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Warnings lists the mistakes in a valid flag or segment, and what is unusual but may be intended.
func Warnings(f *donav1.FlagRule) (warnings []string) {
	conditions := AllConditions(f)
	for _, t := range f.GetTargeting() {
		if len(t.GetConditions()) == 0 {
			conditions = append(conditions, Conditions(t)...)
		}
	}
	name := Describe(f.GetFlag())
	for _, c := range conditions {
		if i := slices.IndexFunc(c.GetValues(), isStoredList); i >= 0 && c.GetOperator() <= donav1.Condition_OPERATOR_NOT_IN {
			warnings = append(warnings, fmt.Sprintf("%s has the single value %.60q; if that is meant as a list, %s", name, c.Values[i], CommaForm(c.Values[i])))
		}
		if text := numericVersion(c); text != "" && notationMistake(c) == "" {
			warnings = append(warnings, name+" "+text)
		}
	}
	if text := cmp.Or(switchWarning(f), audienceWarning(f)); text != "" {
		warnings = append(warnings, name+" "+text)
	}
	for _, m := range mistakes(f) {
		warnings = append(warnings, name+": "+m.Text)
	}
	for i, t := range f.GetTargeting() {
		if text := bucketingWarning(t); text != "" {
			warnings = append(warnings, fmt.Sprintf("%s: rule %d %s", name, i+1, text))
		}
	}
	for _, text := range mistypedNames(f) {
		warnings = append(warnings, name+": "+text)
	}
	return warnings
}

// StaysOn reports whether a bool flag is disabled, and therefore serves true to everyone.
func StaysOn(f *donav1.FlagRule) bool {
	isTrueDefault := func(v *donav1.FlagValue) bool { return v.Variant == f.DefaultVariant && v.Json == "true" }
	return f.GetDisabled() && f.Type == donav1.FlagType_FLAG_TYPE_BOOL && slices.ContainsFunc(f.Values, isTrueDefault)
}

// switchWarning reports a bool flag that its kill switch does not turn on and off, or returns "".
func switchWarning(f *donav1.FlagRule) string {
	if f.GetType() != donav1.FlagType_FLAG_TYPE_BOOL {
		return ""
	}
	values := map[string]string{}
	for _, v := range f.Values {
		values[v.Variant] = v.Json
	}
	results := Selects(&donav1.FlagRule{Targeting: f.Targeting})
	if f.RolloutVariant != "" { // also at 0%, which is a stage of a launch
		results = append(results, f.RolloutVariant)
	}
	switch fallback := values[f.DefaultVariant]; {
	case StaysOn(f):
		return "is disabled, so every request gets its default, which is true; to turn it off, set the default to false"
	case slices.ContainsFunc(results, func(variant string) bool { return values[variant] != fallback }):
	case fallback == "true":
		return "serves true even when it is disabled; for a working kill switch, set the default to false and serve true to 100%"
	case len(results) > 0:
		return "serves false even when it is enabled; serve true in a rule or to a percentage"
	}
	return ""
}

// audienceWarning reports a flag whose rules serve what all other requests get anyway, or returns "".
func audienceWarning(f *donav1.FlagRule) string {
	const format = "serves %.60s to everyone, not only to those that its rules match; to limit it to them, %s"
	rules := f.GetTargeting()
	results := Selects(&donav1.FlagRule{Targeting: rules})
	if len(results) != 1 {
		return ""
	}
	if f.RolloutPercent == 100 && f.RolloutVariant == results[0] {
		return fmt.Sprintf(format, results[0], "set --percent 0, or else remove the rules")
	}
	last := &donav1.TargetingRule{Conditions: Conditions(rules[len(rules)-1])}
	if len(rules) > 1 && (shadowing{}).covers(last, new(donav1.TargetingRule)) {
		return fmt.Sprintf(format, results[0], "remove the last rule")
	}
	return ""
}

// bucketingWarning reports a rule that has "by" on only one of its percentage and its split.
func bucketingWarning(t *donav1.TargetingRule) (warning string) {
	const format = `hashes the unit for its %s, so users with the same %s get different results; add "by %[2]s" after the %[1]s, or "by @unit" if that is intended`
	split := splitAttribute(t)
	for _, c := range t.GetConditions() {
		switch cohort := hashedAttribute(c.GetBucketing()); {
		case split == "" || c.GetBasisPoints() == 0:
		case cohort == split:
			return ""
		case t.Bucketing.GetAttribute() == "":
			warning = fmt.Sprintf(format, "split", quote(cohort, ""))
		case c.Bucketing.GetAttribute() == "" && isPartial(c):
			warning = fmt.Sprintf(format, "percentage", quote(split, ""))
		}
	}
	return warning
}

// mistypedNames reports the unnamed strings that resemble the name of another value.
func mistypedNames(f *donav1.FlagRule) (warnings []string) {
	for _, v := range f.GetValues() {
		if v.Json != `"`+v.Variant+`"` {
			continue
		}
		resembles := func(other *donav1.FlagValue) bool {
			return isTypo(v.Variant, other.Variant) && other.Variant != ImplicitName(other.Json)
		}
		if i := slices.IndexFunc(f.Values, resembles); i >= 0 {
			warnings = append(warnings, fmt.Sprintf("%s is served as that string, not as a named value; write %s, or give the string a name", v.Json, f.Values[i].Variant))
		}
	}
	return warnings
}

// isTypo reports whether two names differ only in case and in one edit or transposition.
func isTypo(a, b string) bool {
	a, b = strings.ToLower(a), strings.ToLower(b)
	for a != "" && b != "" && a[0] == b[0] {
		a, b = a[1:], b[1:]
	}
	for a != "" && b != "" && a[len(a)-1] == b[len(b)-1] {
		a, b = a[:len(a)-1], b[:len(b)-1]
	}
	return max(len(a), len(b)) <= 1 || len(a) == 2 && a[1:]+a[:1] == b
}

// isStoredList recognizes the lists that releases up to 0.2.0 stored as one value, and
// that are unlikely to be an intended literal.
func isStoredList(value string) bool {
	return strings.Contains(value, "\n") || strings.HasPrefix(value, "[") && strings.HasSuffix(value, "]")
}
