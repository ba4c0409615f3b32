package flagrule

import (
	"slices"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// TargetingKey is OpenFeature's name for the unit. Providers do not pass it as an attribute.
const TargetingKey = "targetingKey"

// Warnings lists the likely mistakes in a valid flag or segment.
func Warnings(f *donav1.FlagRule) (warnings []string) {
	var tested, hashed bool
	for _, t := range f.GetTargeting() {
		tested, hashed = tested || t.GetAttribute() == TargetingKey, hashed || t.GetBucketing().GetAttribute() == TargetingKey
	}
	for _, c := range AllConditions(f) {
		tested, hashed = tested || c.GetAttribute() == TargetingKey, hashed || c.GetBucketing().GetAttribute() == TargetingKey
	}
	name := Describe(f.GetFlag())
	if tested {
		warnings = append(warnings, name+" tests the attribute targetingKey, which is always missing with OpenFeature and OFREP; write @unit instead")
	}
	if hashed {
		warnings = append(warnings, name+` hashes the attribute targetingKey, which is always missing with OpenFeature and OFREP; remove "by targetingKey" to hash the unit`)
	}
	if f.GetDisabled() && slices.ContainsFunc(f.Values, func(v *donav1.FlagValue) bool { return v.Variant == f.DefaultVariant && v.Json == "true" }) {
		warnings = append(warnings, name+" is disabled, so every request gets its default, which is true; to turn it off, set the default to false")
	}
	return warnings
}
