package flagrule

import (
	"fmt"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/inputlint"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// TargetingKey is OpenFeature's name for the unit. Providers do not pass it as an attribute.
const TargetingKey = "targetingKey"

// Warnings lists the likely mistakes in a valid flag or segment.
func Warnings(f *donav1.FlagRule) (warnings []string) {
	var tested, hashed bool
	conditions := AllConditions(f)
	for _, t := range f.GetTargeting() {
		if hashed = hashed || t.GetBucketing().GetAttribute() == TargetingKey; len(t.GetConditions()) == 0 {
			conditions = append(conditions, Conditions(t)...)
		}
	}
	name := Describe(f.GetFlag())
	for _, c := range conditions {
		tested, hashed = tested || c.GetAttribute() == TargetingKey, hashed || c.GetBucketing().GetAttribute() == TargetingKey
		if i := slices.IndexFunc(c.GetValues(), isStoredList); i >= 0 && c.GetOperator() <= donav1.Condition_OPERATOR_NOT_IN {
			warnings = append(warnings, fmt.Sprintf("%s has the single value %.60q; if that is meant as a list, %s", name, c.Values[i], inputlint.CommaForm(c.Values[i])))
		}
	}
	if tested {
		warnings = append(warnings, name+" tests the attribute targetingKey, which is always missing with OpenFeature and OFREP; write @unit instead")
	}
	if hashed {
		warnings = append(warnings, name+` hashes the attribute targetingKey, which is always missing with OpenFeature and OFREP; remove "by targetingKey" to hash the unit`)
	}
	if slices.ContainsFunc(conditions, IsLong) {
		warnings = append(warnings, name+" has a list of more than 1,000 values, so SDKs up to 0.2.0 cannot evaluate it or the flags that depend on it")
	}
	if hasFourPartVersion(f) {
		warnings = append(warnings, name+" has a version of four numbers, so SDKs before 0.3.0 treat it as invalid; write three numbers if you have such clients")
	}
	if f.GetDisabled() && slices.ContainsFunc(f.Values, func(v *donav1.FlagValue) bool { return v.Variant == f.DefaultVariant && v.Json == "true" }) {
		warnings = append(warnings, name+" is disabled, so every request gets its default, which is true; to turn it off, set the default to false")
	}
	return warnings
}

// isStoredList recognizes the lists that releases up to 0.2.0 stored as one value, and
// that are unlikely to be an intended literal.
func isStoredList(value string) bool {
	return strings.Contains(value, "\n") || strings.HasPrefix(value, "[") && strings.HasSuffix(value, "]")
}
