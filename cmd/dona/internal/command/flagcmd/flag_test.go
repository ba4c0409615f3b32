package flagcmd

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestRuleSyntax(t *testing.T) {
	for text, want := range map[string]string{
		"country in CH and plan in pro -> v1":                         "country in CH and plan in pro -> v1",
		"a = 1 AND\tNOT b != 2\r\n&& c >= 3->v":                       "a in 1 and not b not_in 2 and c num_ge 3 -> v",
		`c in AND,"Trinidad and Tobago",OR -> v`:                      `c in AND,"Trinidad and Tobago",OR -> v`,
		"not in x and segment in y -> split":                          `"not" in x and segment in y -> split`,
		`"first name" in/i O'Neil and b exists -> v`:                  `"first name" in/i "O'Neil" and b exists -> v`,
		"flag(a) and not segment(b) and 2.5 % -> v":                   "flag(a) in true and not segment(b) and 2.5% -> v",
		"@now after 1 June 2026 09:00 +02:00 -> v":                    "@now after 2026-06-01T07:00:00Z -> v",
		"9% by t salt s hash unleash -> split a = 0.5%, b=99.5% by u": "9% by t salt s hash unleash -> split a=50,b=9950 by u",
	} {
		rule, err := flagrule.Parse(text)
		again, _ := flagrule.Parse(want)
		if err != nil || flagrule.Format(rule) != want || !proto.Equal(rule, again) {
			t.Errorf("%q: %q, %v; want %q", text, flagrule.Format(rule), err, want)
		}
	}
	for text, want := range map[string]string{
		"a in x or b in y -> v": "separate rules", "a in x b in y -> v": "join conditions", "a in x, b = y -> v": "join conditions",
		"a in x 10% -> v": "join conditions", "a in Trinidad and Tobago -> v": "double quotes", "a in x and -> v": "after \"and\"",
		"a in [x, y] -> v": "unclosed bracket", "a matches ^x{2,4}$ -> v": "unclosed bracket", "a in “x” -> v": "quotation mark",
		"(a in x and b in y) -> v": "parentheses", "a before 01/02/2026 -> v": "ambiguous", "0.001% -> v": "two decimals",
		"5% by -> v": "missing", "5% -> split a=50%,b=40%": "add up", "5% -> split a,b": "VARIANT=WEIGHT", "5% -> split a=1 b=1": "unexpected",
	} {
		if rule, err := flagrule.Parse(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, %v; want an error with %q", text, rule, err, want)
		}
	}
}

func TestXDSWarningsOfOneFlag(t *testing.T) {
	warnings := []string{"xDS clients ignore flag ui: it has a split", "xDS clients ignore flag ui-2: it has a split", "flag ui is unrelated"}
	for key, want := range map[string]int{"": 2, "ui": 1, "other": 0} {
		errOut := &strings.Builder{}
		a := &cliapp.App{Stderr: errOut}
		if warnAboutXDS(a, warnings, key); strings.Count(errOut.String(), "dona: warning: xDS") != want {
			t.Errorf("flag %q: %q, want %d warnings", key, errOut, want)
		}
	}
}

func TestParseMatch(t *testing.T) {
	rule := func(attribute string, op donav1.TargetingRule_Operator, variant string, values ...string) *donav1.TargetingRule {
		return &donav1.TargetingRule{Attribute: attribute, Operator: op, Variant: variant, Values: values}
	}
	for text, want := range map[string]*donav1.TargetingRule{
		"country in CH,DE -> v2":         rule("country", donav1.TargetingRule_OPERATOR_IN, "v2", "CH", "DE"),
		"  country  in CH , DE->v2 ":     rule("country", donav1.TargetingRule_OPERATOR_IN, "v2", "CH", "DE"),
		"beta exists -> v2":              rule("beta", donav1.TargetingRule_OPERATOR_EXISTS, "v2"),
		"age num-ge 18 -> v2":            rule("age", donav1.TargetingRule_OPERATOR_NUM_GE, "v2", "18"),
		`name in "a,b","x -> y","" -> v`: rule("name", donav1.TargetingRule_OPERATOR_IN, "v", "a,b", "x -> y", ""),
		"ip CIDR 10.0.0.0/8 -> inside":   rule("ip", donav1.TargetingRule_OPERATOR_CIDR, "inside", "10.0.0.0/8"),
		"plan in gold plan -> v2":        rule("plan", donav1.TargetingRule_OPERATOR_IN, "v2", "gold plan"),
	} {
		got, err := flagrule.Parse(text)
		if err != nil || !proto.Equal(got, want) {
			t.Errorf("%q: got %v, %v, want %v", text, got, err, want)
		}
	}
	for _, text := range []string{"", "country", "country in", "country in CH", "country in CH ->", "country in ,CH -> v2",
		"country in CH,, -> v2", `country in "CH -> v2`, `country in "CH" "DE" -> v2`, "country unspecified CH -> v2", "-> v2"} {
		if got, err := flagrule.Parse(text); err == nil {
			t.Errorf("%q is read as %v", text, got)
		}
	}
}

// A parsed rule survives formatting and parsing again.
func FuzzParseMatch(f *testing.F) {
	f.Add("country in CH,DE -> v2")
	f.Add(`name in "a,b","x -> y","" -> v`)
	f.Add("beta exists -> v2")
	f.Add("a in \"\\u202e\" -> v")
	f.Fuzz(func(t *testing.T, text string) {
		rule, err := flagrule.Parse(text)
		if err != nil {
			return
		}
		if render.Clean(rule.GetAttribute()) != rule.GetAttribute() || render.Clean(rule.GetVariant()) != rule.GetVariant() {
			return // the host rejects such names
		}
		again, err := flagrule.Parse(flagrule.Format(rule))
		if err != nil || !proto.Equal(rule, again) {
			t.Errorf("%q is read as %v, written as %q and read as %v, %v", text, rule, flagrule.Format(rule), again, err)
		}
	})
}
