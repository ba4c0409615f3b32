// Package flagrule holds what the host, the SDK and the CLI share about flag
// definitions: their text syntax, their structure and the references between them.
// Package decide evaluates them.
package flagrule

import (
	"slices"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	// ExtendedHashVersion marks an extended flag. Third-party clients that do not know the
	// extended fields do not know this version either, and so skip the flag
	// instead of applying a part of it.
	ExtendedHashVersion = 2

	// SegmentPrefix starts the key of a segment. A flag's name cannot contain a colon.
	SegmentPrefix = "segment:"

	// Unit and Now are the built-in attributes of conditions.
	Unit = "@unit"
	Now  = "@now"
)

// Routes reports whether a flag selects among the variants of a service's endpoints.
func Routes(f *donav1.FlagRule) bool { return f.GetType() == donav1.FlagType_FLAG_TYPE_UNSPECIFIED }

// IsSegment reports whether f is a segment.
func IsSegment(f *donav1.FlagRule) bool { return f.GetType() == donav1.FlagType_FLAG_TYPE_SEGMENT }

// Extended reports whether a flag has fields that a client must not ignore.
func Extended(f *donav1.FlagRule) bool {
	return !Routes(f) || len(f.GetValues())+len(f.GetPrerequisites()) > 0 || f.GetDefaultVariant() != "" ||
		slices.ContainsFunc(f.GetTargeting(), func(t *donav1.TargetingRule) bool {
			return len(t.GetConditions())+len(t.GetSplit()) > 0 || t.GetBucketing() != nil
		})
}

// Mark sets or clears the fields that identify an extended flag.
func Mark(f *donav1.FlagRule) {
	switch {
	case f.HashVersion > ExtendedHashVersion: // from a later release
	case Extended(f):
		f.Extended, f.HashVersion = true, ExtendedHashVersion
	case f.Extended:
		f.Extended, f.HashVersion = false, 0
	}
}

// Selects lists the variants that a flag's rules and percentage can select, sorted.
func Selects(f *donav1.FlagRule) (variants []string) {
	if f.GetDisabled() {
		return nil
	}
	if f.GetRolloutPercent()+f.GetRolloutFraction() > 0 {
		variants = append(variants, f.GetRolloutVariant())
	}
	for _, t := range f.GetTargeting() {
		if t.GetVariant() != "" {
			variants = append(variants, t.GetVariant())
		}
		for _, share := range t.GetSplit() {
			if share.GetWeight() > 0 {
				variants = append(variants, share.GetVariant())
			}
		}
	}
	slices.Sort(variants)
	return slices.Compact(variants)
}

// Conditions returns a rule's conditions, whichever of its two forms it has.
func Conditions(t *donav1.TargetingRule) []*donav1.Condition {
	if len(t.GetConditions()) > 0 {
		return t.GetConditions()
	}
	return []*donav1.Condition{{
		Subject:  &donav1.Condition_Attribute{Attribute: t.GetAttribute()},
		Operator: donav1.Condition_Operator(t.GetOperator()), Values: t.GetValues(),
	}}
}

// AllConditions returns a flag's prerequisites and the conditions of its rules.
func AllConditions(f *donav1.FlagRule) []*donav1.Condition {
	all := slices.Clone(f.GetPrerequisites())
	for _, t := range f.GetTargeting() {
		all = append(all, t.GetConditions()...)
	}
	return all
}

// OpenFeatureReason names the reason of an evaluation as OpenFeature does. The
// arguments are the fields of a decide.FlagResult.
func OpenFeatureReason(reason donav1.Reason, everyone, ruled, stale bool) string {
	switch {
	case reason == donav1.Reason_REASON_DISABLED:
		return "DISABLED"
	case stale:
		return "STALE"
	case reason == donav1.Reason_REASON_TARGETING_MATCH:
		return "TARGETING_MATCH"
	case everyone && !ruled:
		return "STATIC"
	case !everyone && reason == donav1.Reason_REASON_SPLIT:
		return "SPLIT"
	}
	return "DEFAULT"
}
