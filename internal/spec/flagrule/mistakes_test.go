package flagrule_test

import (
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/spec/flagrule"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestOnlyNewMistakesAreReported(t *testing.T) {
	const network = "ip in 10.0.0.0/8 -> a"
	for name, c := range map[string]struct{ old, next, want string }{
		"a new flag":                   {"", network, "write ip cidr"},
		"a stored rule":                {network, network, ""},
		"it moves":                     {network, "c = CH -> b; " + network, ""},
		"its result changes":           {network, "ip in 10.0.0.0/8 -> b", "write ip cidr"},
		"a second one":                 {network, network + "; total > 1,500 -> a", "rule 2 reads"},
		"a new unreachable rule":       {"50% -> a", "50% -> a; 50% -> b", "rule 2 is unreachable"},
		"a stored unreachable rule":    {"50% -> a; 50% -> b", "c = CH -> c; 50% -> a; 50% -> b", ""},
		"an override of stored rules":  {"c = CH -> a", "100% -> b; c = CH -> a", ""},
		"reordering hides a rule":      {"c = RU -> b; 100% -> a", "100% -> a; c = RU -> b", "move it before rule 1"},
		"a version with a dot":         {"", "app_version >= 2.10 -> a", "semver_ge"},
		"a version that is an integer": {"", "api_version >= 2 -> a", ""},
		"a split by targetingKey":      {"", "c = CH -> split a=1,b=1 by targetingKey", `remove "by targetingKey"`},
	} {
		var old *donav1.FlagRule
		if c.old != "" {
			old = flagWith(t, strings.Split(c.old, ";")...)
		}
		got := flagrule.NewMistakes(old, flagWith(t, strings.Split(c.next, ";")...))
		if len(got) != min(1, len(c.want)) || len(got) > 0 && !strings.Contains(got[0].Text, c.want) {
			t.Errorf("%s: got %+v, want %q", name, got, c.want)
		}
	}
}

func TestAHiddenPercentageCannotChange(t *testing.T) {
	at := func(percent uint32, rules ...string) *donav1.FlagRule {
		f := flagWith(t, rules...)
		f.RolloutPercent, f.RolloutVariant = percent, "on"
		return f
	}
	const off = "100% -> off"
	if got := flagrule.NewMistakes(at(20), at(20, off)); len(got) != 0 {
		t.Errorf("a rule that switches it off: %+v", got)
	}
	if got := flagrule.NewMistakes(at(20, off), at(0, off)); len(got) != 0 {
		t.Errorf("0%%: %+v", got)
	}
	if got := flagrule.NewMistakes(at(20, off), at(50, off)); len(got) != 1 || got[0].Rule != 1 {
		t.Errorf("50%%: %+v", got)
	}
}

func TestAStoredDateMatchesItsExport(t *testing.T) {
	const rule = "ip in 10.0.0.0/8 and @now after 2026-01-01T09:00+01:00 -> a"
	old := flagWith(t, rule)
	old.Targeting[0].Conditions[1].Values = []string{"2026-01-01T09:00:00+01:00"}
	if got := flagrule.NewMistakes(old, flagWith(t, rule)); len(got) != 0 {
		t.Errorf("got %+v", got)
	}
}
