package render

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/dodona-project/dodona/internal/spec/flagrule"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Flags draws a service's routing flags in evaluation order, its value flags and its
// segments, with the number of exposures in the rolling window.
func (s Style) Flags(flags []*donav1.FlagRule, exposures []*donav1.ExposureCount) (lines []string) {
	seen := map[string]uint64{}
	for _, e := range exposures {
		seen[e.GetFlag()] += e.GetCount()
	}
	inRules := namesInRules(flags)
	routing, valued, named, segments := &table{right: columns(2, 4)}, &table{right: columns(4, 6)}, &table{}, &table{}
	routing.add("FLAG", "STATE", "ROLLOUT", "VARIANT", "SEEN", "VERSION", "TARGETING")
	valued.add("FLAG", "TYPE", "STATE", "DEFAULT", "ROLLOUT", "VALUE", "SEEN", "VERSION", "TARGETING")
	named.add("FLAG", "VARIANT", "VALUE")
	segments.add("SEGMENT", "VERSION", "RULES")
	for _, f := range flags {
		key, state, rollout := Clean(f.GetFlag()), "on", Percent(100*f.GetRolloutPercent()+f.GetRolloutFraction())
		if f.GetDisabled() {
			state = "disabled"
		}
		count, version := strconv.FormatUint(seen[f.GetFlag()], 10), strconv.FormatUint(f.GetVersion(), 10)
		switch {
		case flagrule.Routes(f):
			routing.add(key, state, rollout, dash(f.GetRolloutVariant()), count, version, flagRules(f))
		case flagrule.IsSegment(f):
			segments.add(strings.TrimPrefix(key, flagrule.SegmentPrefix), version, flagRules(f))
		default:
			valued.add(key, flagrule.TypeName(f.Type), state, valueLabel(f, f.DefaultVariant), rollout, valueLabel(f, f.RolloutVariant), count, version, flagRules(f))
		}
		for _, v := range f.GetValues() {
			shown := fitsInline(v) && (v.Variant == f.DefaultVariant || v.Variant == f.RolloutVariant) && !inRules[v.Variant]
			if !shown && strings.Trim(v.Json, `"`) != v.Variant {
				named.add(key, Clean(v.Variant), shortValue(v.Json))
			}
		}
	}
	for _, t := range []*table{routing, valued, named, segments} {
		if drawn := t.lines(s); len(drawn) > 1 {
			lines = slices.Concat(lines, []string{""}, drawn)
		}
	}
	return lines[min(1, len(lines)):]
}

func fitsInline(v *donav1.FlagValue) bool { return len(v.Json) <= 30 && flagrule.HasHashName(v) }

// valueLabel shows a short value instead of its generated name.
func valueLabel(f *donav1.FlagRule, variant string) string {
	for _, v := range f.Values {
		if v.Variant == variant && fitsInline(v) {
			return Clean(v.Json)
		}
	}
	return dash(variant)
}

// namesInRules returns the variant names that the text of the rules may contain.
func namesInRules(flags []*donav1.FlagRule) map[string]bool {
	names := map[string]bool{}
	for _, f := range flags {
		for word := range strings.FieldsFuncSeq(flagRules(f), func(r rune) bool { return strings.ContainsRune(" ,;=", r) }) {
			names[word] = true
		}
	}
	return names
}

func flagRules(f *donav1.FlagRule) string {
	var rules []string
	if f = flagrule.Abridge(f); len(f.GetPrerequisites()) > 0 {
		rules = append(rules, "requires "+flagrule.FormatConditions(f.Prerequisites...))
	}
	for _, r := range f.GetTargeting() {
		rules = append(rules, flagrule.Format(r))
	}
	return dash(strings.Join(rules, "; "))
}

func shortValue(json string) string {
	if short := fmt.Sprintf("%.100s", json); short != json {
		json = short + "... (see --json)"
	}
	return Clean(json)
}
