package flagrule

import (
	"fmt"
	"slices"
	"strings"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// NeedsUnit reports, by key, whether a flag or segment selects some units and not others by a
// percentage or a split: its own, or that of another one in all that it refers to.
func NeedsUnit(all []*donav1.FlagRule) map[string]bool {
	byKey, needs := map[string]*donav1.FlagRule{}, map[string]bool{}
	for _, f := range all {
		byKey[f.Flag] = f
	}
	var visit func(key string) bool
	visit = func(key string) bool {
		f := byKey[key]
		if f == nil || f.Disabled {
			return needs[key]
		}
		delete(byKey, key) // each is visited once
		needs[key] = hasPercentage(f) || slices.ContainsFunc(AllConditions(f), func(c *donav1.Condition) bool {
			return isPartial(c) && hashedAttribute(c.GetBucketing()) == Unit || visit(Reference(c))
		})
		return needs[key]
	}
	for _, f := range all {
		visit(f.Flag)
	}
	return needs
}

// hasPercentage reports whether f's own percentage or one of its splits divides the units.
func hasPercentage(f *donav1.FlagRule) bool {
	if basisPoints := f.RolloutPercent*100 + f.RolloutFraction; basisPoints > 0 && basisPoints < allBasisPoints {
		return true
	}
	return slices.ContainsFunc(f.Targeting, func(t *donav1.TargetingRule) bool { return splitAttribute(t) == Unit })
}

// maxNamed limits the flags or callers that one warning names.
const maxNamed = 5

// UnitWarnings explains the CallersWithoutUnit of flags. Flags with the same callers share a warning.
func UnitWarnings(details []*donav1.FlagDetail) (warnings []string) {
	var sources []string
	flags := map[string][]string{}
	for _, d := range details {
		if len(d.CallersWithoutUnit) == 0 {
			continue
		}
		source := describeCallers(d.CallersWithoutUnit)
		if flags[source] == nil {
			sources = append(sources, source)
		}
		flags[source] = append(flags[source], d.Flag)
	}
	for _, source := range sources {
		subject := "the percentage of flag %s does"
		if len(flags[source]) > 1 {
			subject = "the percentages of flags %s do"
		}
		warnings = append(warnings, fmt.Sprintf(subject, nameSome(flags[source]))+" not apply to requests from "+source+", because almost none has a unit. "+
			"Give the edge proxy --unit-header or --unit-cookie. Start each application behind it with dona run --mtls, "+
			"and have it pass on traceparent or X-Request-Id. With an SDK, set the unit or targeting key")
	}
	return warnings
}

func describeCallers(callers []string) string {
	if i := slices.Index(callers, ""); i >= 0 {
		callers = append(slices.Delete(slices.Clone(callers), i, i+1), "unidentified callers")
	}
	return nameSome(callers)
}

func nameSome(names []string) string {
	if len(names) > maxNamed {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxNamed], ", "), len(names)-maxNamed)
	}
	return strings.Join(names, ", ")
}
