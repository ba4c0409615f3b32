package flagrule

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const allBasisPoints = 10_000

// shadowing finds rules that one earlier rule covers. It compares conditions in pairs, so
// it misses some unreachable rules, but never reports one that can decide a result.
type shadowing struct {
	flag string
	sets map[*donav1.Condition]map[string]bool // of values; built on first use
}

// shadowedRules reports the rules, and the percentage, whose requests get another result first.
func shadowedRules(f *donav1.FlagRule) (hidden []Mistake) {
	s := shadowing{flag: f.GetFlag(), sets: map[*donav1.Condition]map[string]bool{}}
	var rules []*donav1.TargetingRule
	for _, t := range f.GetTargeting() {
		rules = append(rules, &donav1.TargetingRule{Conditions: Conditions(t), Variant: t.GetVariant(), Split: t.GetSplit(), Bucketing: t.GetBucketing()})
	}
	if points := 100*f.GetRolloutPercent() + f.GetRolloutFraction(); points > 0 {
		cohort := &donav1.Condition{Subject: &donav1.Condition_BasisPoints{BasisPoints: points}}
		rules = append(rules, &donav1.TargetingRule{Conditions: []*donav1.Condition{cohort}, Variant: f.RolloutVariant})
	}
	for j, later := range rules {
		for i, earlier := range rules[:j] {
			if earlier.Variant == later.Variant && len(earlier.Split) == 0 { // redundant at worst
				continue
			}
			effect := s.effect(earlier, later)
			if effect == "" {
				continue
			}
			name, advice := fmt.Sprintf("rule %d", j+1), fmt.Sprintf("move it before rule %d", i+1)
			switch {
			case slices.ContainsFunc(earlier.Conditions, isPartial) && len(earlier.Conditions) == len(later.Conditions):
				advice = `percentages select the same units first, so divide them with one rule, such as "100% -> split a=1,b=1"`
			case j == len(f.Targeting) || s.covers(later, earlier):
				advice = "change or remove one of them"
			}
			if j == len(f.Targeting) {
				name = "the percentage"
			}
			text := fmt.Sprintf("%s %s, because rule %d matches first; %s", name, effect, i+1, advice)
			hidden = append(hidden, Mistake{Text: text, Rule: j, part: partAt(f, j), hiddenBy: partAt(f, i)})
			break
		}
	}
	return hidden
}

// effect describes how earlier hides later, or returns "". A split skips the requests that
// lack its hashed attribute, and later may be the intended fallback for those.
func (s shadowing) effect(earlier, later *donav1.TargetingRule) string {
	hashed := splitAttribute(earlier)
	testsUnit := func(c *donav1.Condition) bool { return c.GetAttribute() == Unit }
	requiresHashed := func(c *donav1.Condition) bool {
		return !c.GetNegate() && (isPartial(c) && hashedAttribute(c.Bucketing) == hashed || hashed == Unit && testsUnit(c))
	}
	switch {
	case !s.covers(earlier, later):
	case hashed == "" || hashed == splitAttribute(later) || slices.ContainsFunc(later.Conditions, requiresHashed):
		return "is unreachable"
	case hashed == Unit && !s.covers(later, earlier) && !slices.ContainsFunc(later.Conditions, testsUnit):
		return "applies only to requests without a unit"
	}
	return ""
}

// covers reports whether the conditions of wide match every request that those of narrow match.
func (s shadowing) covers(wide, narrow *donav1.TargetingRule) bool {
	for _, w := range wide.Conditions {
		always := w.GetBasisPoints() == allBasisPoints && !w.Negate && hashedAttribute(w.Bucketing) == Unit
		if !always && !slices.ContainsFunc(narrow.Conditions, func(n *donav1.Condition) bool { return s.implies(n, w) }) {
			return false
		}
	}
	return true
}

func (s shadowing) implies(narrow, wide *donav1.Condition) bool {
	switch {
	case isStricterBound(narrow, wide):
		return true
	case narrow.GetAttribute() != wide.GetAttribute() || narrow.GetOperator() != wide.GetOperator():
		return false
	case narrow.GetNegate() || wide.GetNegate() || wide.GetOperator() == donav1.Condition_OPERATOR_NOT_IN:
	case narrow.GetBasisPoints() > 0:
		n, w := narrow.GetBucketing(), wide.GetBucketing()
		return narrow.GetBasisPoints() <= wide.GetBasisPoints() && hashedAttribute(n) == hashedAttribute(w) &&
			cmp.Or(n.GetSalt(), s.flag) == cmp.Or(w.GetSalt(), s.flag) && n.GetUnleash() == w.GetUnleash()
	case wide.GetAttribute() != "" && narrow.IgnoreCase == wide.IgnoreCase:
		return s.hasAll(wide, narrow.Values)
	}
	return proto.Equal(narrow, wide)
}

func (s shadowing) hasAll(c *donav1.Condition, values []string) bool {
	set := s.sets[c]
	if set == nil {
		set = make(map[string]bool, len(c.Values))
		for _, v := range c.Values {
			set[v] = true
		}
		s.sets[c] = set
	}
	return !slices.ContainsFunc(values, func(v string) bool { return !set[v] })
}

// isPartial reports whether c is a percentage other than 0 and 100.
func isPartial(c *donav1.Condition) bool {
	return c.GetBasisPoints() > 0 && c.GetBasisPoints() < allBasisPoints
}

func hashedAttribute(b *donav1.Bucketing) string { return cmp.Or(b.GetAttribute(), Unit) }

// splitAttribute returns the attribute that a rule's split hashes, or "" if the rule has one result.
func splitAttribute(t *donav1.TargetingRule) string {
	unused := func(share *donav1.SplitShare) bool { return share.GetWeight() == 0 }
	if len(slices.DeleteFunc(slices.Clone(t.GetSplit()), unused)) < 2 {
		return ""
	}
	return hashedAttribute(t.Bucketing)
}
