package match

import (
	"strings"
	"testing"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestPatternWorkIsLimitedPerFlag(t *testing.T) {
	const large = `[a-z]{1,900}[a-z]{1,900}[a-z]{1,900}!`
	for _, c := range []struct {
		patterns []string
		length   int
		want     Verdict
	}{
		{[]string{"^a+$"}, 1 << 20, Matched},
		{[]string{"^a+$", large}, 2048, Matched},
		{[]string{large}, 60_000, WrongType},
		{[]string{"^a+$", large}, 60_000, WrongType}, // the later pattern counts too
	} {
		var rules []*donav1.TargetingRule
		var compiler Compiler
		var conditions []*Matcher
		for _, p := range c.patterns {
			rules = append(rules, &donav1.TargetingRule{Attribute: "a", Operator: donav1.TargetingRule_OPERATOR_MATCHES, Values: []string{p}, Variant: "v"})
			m, err := compiler.Condition(&donav1.Condition{Operator: donav1.Condition_OPERATOR_MATCHES, Values: []string{p}})
			if err != nil {
				t.Fatal(err)
			}
			conditions = append(conditions, m)
		}
		basic, err := Compile(rules)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range []*Matcher{basic[0], conditions[0]} {
			if got := m.Text(strings.Repeat("a", c.length)); got != c.want {
				t.Errorf("%d bytes against %q: %v, want %v; it accepts %s", c.length, c.patterns, got, c.want, m.Takes())
			}
		}
	}
}
