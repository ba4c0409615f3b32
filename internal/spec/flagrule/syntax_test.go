package flagrule

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/text/semver"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// diagnose returns the error or, for a valid rule, the warning.
func diagnose(text string) error {
	conditions, err := ParseConditions(text)
	if strings.Contains(text, arrow) {
		_, err = Parse(text)
	}
	if warning := RuleWarning(text, conditions); err == nil && warning != "" {
		return errors.New(warning)
	}
	return err
}

func TestOnlyUnusableListsAreRejected(t *testing.T) {
	for text, rejected := range map[string]bool{
		"in [RU]": true, "not_in [CH,DE]": true, `in ("CH")`: true, `contains ["CH"]`: true, "contains [CH,DE]": true, "in (CH|DE)": true, "in CH\nDE": true, "in 'CH'": true,
		"in New York,Boston": false, "in a|b|c": false, "in a;b": false, "in (none)": false, "in $me": false, "ends_with [bot],[app]": false, "in «a»": false,
	} {
		if _, err := ParseConditions("a " + text); (err != nil) != rejected || diagnose("a "+text) == nil {
			t.Errorf("%q: error %v, diagnosis %v; want rejected = %t", text, err, diagnose("a "+text), rejected)
		}
	}
	if err := diagnose(`a in "New York","a;b"," ", auth0|5f7c8ec7`); err != nil {
		t.Errorf("quoted values: %v", err)
	}
}

func TestOtherListNotationsAreReported(t *testing.T) {
	lists := map[string]string{
		`[RU]`: "RU", `["CH"]`: "CH", `[ CH ]`: "CH", `(RU)`: "RU", `{RU}`: "RU", `'RU'`: "RU", `[]`: "a,b", "`RU`": "RU", `\"RU\"`: "RU",
		"u1\nu2\nu3\nu4": "u1,u2,u3,...", `"CH" "DE"`: "a,b", `"CH";"DE"`: "a,b", "CH,DE,": "a,b", "CH or DE": "a,b", "CH IN DE": "a,b",
	}
	for _, list := range []string{
		`[CH,DE]`, `[CH, DE]`, `["CH","DE"]`, `['CH', 'DE']`, "[\n  \"CH\",\n  \"DE\"\n]", `(CH,DE)`, `('CH','DE')`, `{CH, DE}`, `(CH|DE)`, `[CH DE]`,
		`'CH','DE'`, `“CH”,“DE”`, `”CH”,”DE”`, `«CH»,«DE»`, "CH DE", "CH\tDE", "CH\u00a0DE", "CH;DE", "CH; DE", "CH|DE", "CH | DE", "CH，DE", "CH、DE",
		"CH\nDE", "\nCH\r\nDE\r\n", "\n- CH\n- DE\n",
	} {
		lists[list] = "CH,DE"
	}
	for list, want := range lists {
		for _, operator := range []string{"in", "not_in", "=", "!=", "in/i", "starts_with", "ends_with", "contains"} {
			condition := "country " + operator + " " + list
			for _, text := range []string{condition + " -> true", condition, "a exists and not " + condition + " and b in c"} {
				err := diagnose(text)
				if err == nil || !strings.Contains(err.Error(), want) {
					t.Errorf("%q: got %v, want an error that shows %s", condition, err, want)
				}
			}
		}
	}
}

func TestMistakesGetASuggestion(t *testing.T) {
	for text, want := range map[string]string{
		"country not in CH": "not_in", "country NOT IN (CH)": "not_in", "email not contains x": "before the attribute",
		"@unit in $(cat ids.txt)": "in_file", "@unit not_in $BANNED": "in_file", "@unit in ${IDS}": "in_file",
		"@unit in @ids.txt": "in_file", "@unit in file(ids.csv)": "in_file", "@unit in_file ids.txt": "the dona command",
		"@unit in \ufeffu1,u2": "invisible", `a in "\xff"`: "UTF-8", "ip cidr 10.0.0.0/8 ::1": "10.0.0.0/8,::1",
		"a matches ^u1$\n^u2$": "^u1$,^u2$", `a matches ["CH"]`: "as in CH",
	} {
		if err := diagnose(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want an error with %q", text, err, want)
		}
	}
}

func TestLiteralsAndPatterns(t *testing.T) {
	for text, want := range map[string][]string{
		`in "[RU]"`: {"[RU]"}, `in "CH DE","a;b","u1\nu2"`: {"CH DE", "a;b", "u1\nu2"}, "in CH,\n  DE\n": {"CH", "DE"},
		"in auth0|5f7c8ec7": {"auth0|5f7c8ec7"}, "in dependabot[bot],O'Neil,robots.txt,$5": {"dependabot[bot]", "O'Neil", "robots.txt", "$5"},
		"matches [a-z]+": {"[a-z]+"}, "matches [RU]": {"[RU]"}, "matches (a|b)": {"(a|b)"}, "matches Mobile Safari;": {"Mobile Safari;"},
		`matches ["']`: {`["']`}, "contains (compatible": {"(compatible"}, "starts_with [": {"["}, "after 2026-06-01 09:00": {"2026-06-01T09:00:00Z"},
	} {
		if got, err := ParseConditions("a " + text); err != nil || !slices.Equal(got[0].Values, want) {
			t.Errorf("%q: got %v, %v, want %q", text, got, err, want)
		}
	}
}

// Any rule that a host can store is written as text that parses to the same rule.
func FuzzStoredRuleRoundTrip(f *testing.F) {
	for _, text := range []string{
		"[RU]", `["CH"]`, "u1\nu2", "CH DE", "a;b", "a|b", "auth0|123456", "and", "&&", "not", "or", "in", "in_file", "", "$IDS", "@ids.txt", "`a`",
		"a，b", "\ufeffa", "\u00a0", `\"a`, `a\`, "!a", "a-", "->", "5%", "%", "segment(a)", "”a", "[a-z]+", "a{2,4}", "... (5 values)",
	} {
		for operator := range uint8(14) {
			f.Add(text, text, "b", operator, operator%3 == 0)
		}
		f.Add("a", "and", text, uint8(0), false)
	}
	f.Fuzz(func(t *testing.T, attribute, first, second string, operator uint8, negate bool) {
		if attribute == "" || !utf8.ValidString(attribute+" "+first+" "+second) {
			return
		}
		c := &donav1.Condition{Subject: &donav1.Condition_Attribute{Attribute: attribute}, Operator: donav1.Condition_Operator(operator%18 + 1), Negate: negate}
		if comparesVersions(c.Operator) { // a host stores only normalized versions
			first, second = semver.Normalize(first), semver.Normalize(second)
		}
		for _, c.Values = range [][]string{{first}, {first, second}, {second, first}} {
			if c.Operator == donav1.Condition_OPERATOR_EXISTS {
				c.Values = nil
			}
			rule := &donav1.TargetingRule{Conditions: []*donav1.Condition{c, c}, Variant: "v"}
			if got, err := Parse(Format(rule)); err != nil || !proto.Equal(got, rule) {
				t.Fatalf("%v is written as %q and read as %v, %v", rule, Format(rule), got, err)
			}
			if got, err := ParseConditions(FormatConditions(c)); err != nil || len(got) != 1 || !proto.Equal(got[0], c) {
				t.Fatalf("%v is written as %q and read as %v, %v", c, FormatConditions(c), got, err)
			}
		}
	})
}

func TestWarningAboutStoredLists(t *testing.T) {
	for value, want := range map[string]string{"[RU]": "as in RU", "u1\nu2": "as in u1,u2", "New York": "", "RU": ""} {
		basic := &donav1.TargetingRule{Attribute: "a", Operator: donav1.TargetingRule_OPERATOR_NOT_IN, Values: []string{value}}
		for _, rule := range []*donav1.TargetingRule{basic, {Conditions: Conditions(basic)}} {
			got := strings.Join(Warnings(&donav1.FlagRule{Flag: "f", Targeting: []*donav1.TargetingRule{rule}}), "\n")
			if !strings.HasSuffix(got, want) || (got == "") != (want == "") {
				t.Errorf("%q: got %q, want %q", value, got, want)
			}
		}
	}
}

func TestResolveFiles(t *testing.T) {
	missing := errors.New("no such file")
	read := func(path string) ([]string, error) {
		if path == "missing" {
			return nil, missing
		}
		return []string{path, "a -> b"}, nil
	}
	for text, want := range map[string]string{
		"@unit in_file x -> split a=1,b=1":           `@unit in x,"a -> b" -> split a=1,b=1`,
		`a = 1 and not b not_in_file/i "my ids.txt"`: `a in 1 and not b not_in/i "my ids.txt","a -> b"`,
		`a in "in_file x"  ->  v`:                    `a in "in_file x"  ->  v`,
		"not a rule at all":                          "not a rule at all",
	} {
		if got, err := ResolveFiles(text, read); err != nil || got != want {
			t.Errorf("%q: got %q, %v, want %q", text, got, err, want)
		}
	}
	if _, err := ResolveFiles("a in_file missing -> v", read); !errors.Is(err, missing) {
		t.Errorf("a missing file: %v", err)
	}
	if _, err := ResolveFiles("a in_file x y -> v", read); err == nil {
		t.Error("a second path was accepted")
	}
}

func TestAbridgedFlagCannotReplaceTheFlag(t *testing.T) {
	var ids []string
	for i := range shortList + 1 {
		ids = append(ids, fmt.Sprint("u", i))
	}
	rule, err := Parse("user in " + strings.Join(ids, ",") + " -> v")
	if err != nil {
		t.Fatal(err)
	}
	f := &donav1.FlagRule{Targeting: []*donav1.TargetingRule{rule}}
	short := Abridge(f)
	text := Format(short.Targeting[0])
	if !strings.HasPrefix(text, "user in u0,u1,u2,... (1001 values, sha256 ") || !slices.Equal(rule.Conditions[0].Values, ids) {
		t.Errorf("abridged as %.200q; the flag has %d values", text, len(rule.Conditions[0].Values))
	}
	if _, err := Parse(text); err == nil {
		t.Error("the abridged text parses")
	}
	if _, err := proto.Marshal(short); err == nil {
		t.Error("the abridged flag encodes")
	}
	if rule.Conditions[0].Values[500] = "other"; Format(Abridge(f).Targeting[0]) == text {
		t.Error("a different list has the same text")
	}
}
