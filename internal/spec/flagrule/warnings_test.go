package flagrule_test

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/routing/match"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

func flagWith(t testing.TB, rules ...string) *donav1.FlagRule {
	t.Helper()
	f := &donav1.FlagRule{Flag: "f"}
	for _, text := range rules {
		rule, err := flagrule.Parse(text)
		if err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		f.Targeting = append(f.Targeting, rule)
	}
	return f
}

// expectWarning requires one warning that contains want, or none if want is empty.
func expectWarning(t *testing.T, input string, f *donav1.FlagRule, want string) {
	t.Helper()
	if got := flagrule.Warnings(f); len(got) != min(1, len(want)) || !strings.Contains(strings.Join(got, ""), want) {
		t.Errorf("%s: got %q, want %q", input, got, want)
	}
}

func TestWarningsAboutRules(t *testing.T) {
	for rules, want := range map[string]string{
		"50% -> a; 50% -> b":                                               "split a=1,b=1",
		"50% salt f -> a; 20% by @unit -> b":                               "rule 2 is unreachable",
		"100% -> a; country = RU -> b":                                     "move it before rule 1",
		"x = 1 -> c; c in CH,DE -> a; p = pro and c = CH -> b":             "move it before rule 2",
		"c in CH,DE -> a; c in DE,CH -> b":                                 "remove one",
		"segment(s) -> a; 5% and segment(s) -> b":                          "move it before rule 1",
		"100% -> split a=1,b=1; @unit = kim -> b":                          "rule 2 is unreachable",
		"100% -> split a=1,b=1; country = RU -> c":                         "only to requests without a unit",
		"total > 100 -> a; total > 500 -> b":                               "move it before rule 1",
		"total <= 500 -> a; total < 1e2 and c = CH -> b":                   "move it before rule 1",
		"v semver_ge 2.9 -> a; v semver_gt 2.10 -> b":                      "move it before rule 1",
		"@now after 2026-01-01 -> a; @now after 2026-03-01T09:00:00Z -> b": "move it before rule 1",
		"50% by tenant -> split a=1,b=1":                                   `add "by tenant" after the split`,
		"50% -> split a=1,b=1 by tenant":                                   `add "by tenant" after the percentage`,
	} {
		expectWarning(t, rules, flagWith(t, strings.Split(rules, ";")...), want)
	}
	for _, rules := range []string{
		"10% -> a; 20% -> b", "50% -> a; 50% salt x -> b", "50% -> a; not 50% -> b", "50% -> a; 0% -> b", "c = RU -> b; 100% -> a",
		"100% -> a; c = CH -> a", "100% by tenant -> a; c = RU -> b", "c not_in CH,DE -> a; c not_in CH -> b", "c = ch -> a; c in/i ch -> b",
		"100% -> split a=1,b=1 by tenant; 100% -> split a=1,b=1", "100% -> split a=1,b=1; not @unit exists -> a",
		"total > 500 -> a; total > 100 -> b", "total > 100 -> a; total < 500 -> b", "total > 100 -> a; not total > 500 -> b", "total > 1 -> a; total >= 1 -> b",
		"c = CH -> split a=1,b=1; c = CH -> a", "50% by t -> split a=1,b=1 by t", "50% by t -> split a=1,b=1 by @unit",
		"50% by t -> split a=1,b=0", "50% by t and 10% -> split a=1,b=1", "segment(s) -> a; segment(t) -> b",
	} {
		expectWarning(t, rules, flagWith(t, strings.Split(rules, ";")...), "")
	}
	f := flagWith(t, "50% -> a")
	f.RolloutPercent, f.RolloutVariant = 50, "b"
	expectWarning(t, "a covered percentage", f, "the percentage is unreachable")
}

func TestWarningsAboutConditions(t *testing.T) {
	for want, conditions := range map[string][]string{
		"1500 or 1.500":                       {"total > 1,500"},
		"such as 2.5":                         {"total <= 2,5"},
		"such as 1234567.5":                   {"total >= 1,234,567.5"},
		"write one bound":                     {"v semver_ge 1,2", "@now after 2026-01-01,2026-02-01"},
		"write email ends_with @example.com":  {"email in *@example.com", "email ends_with *@example.com", "email = %@example.com"},
		"write not email starts_with/i admin": {"email not_in/i admin*"},
		"write agent contains bot":            {"agent = *bot*", "agent contains .*bot.*"},
		"write country exists":                {"country = *"},
		`write email matches ^qa-.*@x\.com$`:  {"email = qa-*@x.com", `email = ^qa-.*@x\.com$`},
		`write email matches @example\.com$`:  {`email matches /@example\.com$/`, `email = /@example\.com$/`},
		"write agent matches/i chrome":        {"agent matches /chrome/i"},
		"write ip cidr 10.0.0.0/8":            {"ip in 10.0.0.0/8"},
		"write semver_ge":                     {"app_version >= 2.10", "appVersion >= 3", "os.ver >= 17.1"},
		"in_file":                             {"@unit in ids.csv", "@unit not_in banned.txt"},
		"as text": {
			"@unit not_in 1001.0,1002.0", "@unit in 1.0,2.0", "tenant in 1001.00", `tenant in 7,8,9,"1,001"`, "userId in 1.001", `t in "1001,0"`,
			`t in "1 001"`, `t in "1\u202f001"`, `t in "1’001"`, `t in "1,00,001"`, `t in "1.001,00"`, `t in "=\"00123\""`, "t in 1.234.567",
		},
		"": {
			"n num_eq 1,500", "versionCode >= 120", "server >= 2", "path matches /api/", `path matches /v\d+/`, `path matches /\.git/`, "path starts_with /api/", "accept = */*", "text contains *",
			`scopes in "repo:*"`, "subnet = 10.0.0.0/8", "ip cidr 10.0.0.0/8", "page = robots.txt",
			"os in 16.0,17.0", "build = 10.15.100", "paid = 10.00", "ratio = 0.125", "@unit in 192.168.100.200", "@unit in 1001,1002,1003.0", "url contains %20", "range = ^1.2",
		},
	} {
		for _, text := range conditions {
			f := flagWith(t, text+" -> a")
			expectWarning(t, text, f, want)
			expectWarning(t, "require "+text, &donav1.FlagRule{Prerequisites: flagrule.Conditions(f.Targeting[0])}, want)
		}
	}
}

func TestWarningAboutMistypedNames(t *testing.T) {
	for result, want := range map[string]string{"bb": "write b,", "Control": "write control", "contorl": "write control", "purple": ""} {
		f := flagWith(t, "x = 1 -> "+result)
		f.Type = donav1.FlagType_FLAG_TYPE_STRING
		f.Values = []*donav1.FlagValue{{Variant: "control", Json: `"Buy"`}, {Variant: "b", Json: `"Order"`}, {Variant: result, Json: `"` + result + `"`}}
		expectWarning(t, result, f, want)
	}
}

func TestWarningAboutSwitchesWithoutEffect(t *testing.T) {
	for _, c := range []struct {
		fallback, rollout string
		rules             []string
		want              string
	}{
		{"true", "", nil, "set the default to false"},
		{"true", "true", nil, "set the default to false"},
		{"false", "", []string{"c = RU -> false"}, "serve true"},
		{"false", "", nil, ""},
		{"false", "true", []string{"c = CH -> true"}, ""},
		{"true", "", []string{"c = RU -> false"}, ""},
	} {
		f := flagWith(t, c.rules...)
		f.Type, f.DefaultVariant, f.RolloutVariant = donav1.FlagType_FLAG_TYPE_BOOL, c.fallback, c.rollout
		f.Values = []*donav1.FlagValue{{Variant: "false", Json: "false"}, {Variant: "true", Json: "true"}}
		expectWarning(t, fmt.Sprint(c), f, c.want)
	}
}

func TestWarningAboutAnAudienceThatLimitsNothing(t *testing.T) {
	for _, c := range []struct {
		percent     uint32
		rules, want string
	}{
		{100, "segment(staff) -> true", "--percent 0"},
		{100, "c = RU -> false; segment(staff) -> true", ""},
		{10, "segment(staff) -> true", ""},
		{0, "c = CH -> true; 100% -> true", "remove the last rule"},
		{0, "100% -> true", ""},
	} {
		f := flagWith(t, strings.Split(c.rules, ";")...)
		f.Type, f.DefaultVariant, f.RolloutVariant, f.RolloutPercent = donav1.FlagType_FLAG_TYPE_BOOL, "false", "true", c.percent
		f.Values = []*donav1.FlagValue{{Variant: "false", Json: "false"}, {Variant: "true", Json: "true"}}
		expectWarning(t, c.rules, f, c.want)
	}
}

func TestErrorForGroupedDigits(t *testing.T) {
	f := flagWith(t, "seats <= 10,000 -> a")
	_, err := match.Compile(f.Targeting)
	if err == nil || !strings.Contains(err.Error(), "such as 10000") {
		t.Errorf("got %v", err)
	}
}

func pick[T any](r *rand.Rand, options ...T) T { return options[r.IntN(len(options))] }

// randomFlag names each value after the number of the rule that serves it, or p for the percentage.
func randomFlag(t *testing.T, r *rand.Rand) *donav1.FlagRule {
	bucketing := func() string { return pick(r, "", "", "", " by x", " by @unit", " salt f", " salt s", " hash unleash") }
	condition := func() string {
		return pick(r, "", "", "", "not ") + pick(r,
			pick(r, "0%", "30%", "60%", "100%")+bucketing(),
			pick(r, "x", "x", "@unit")+pick(r, " in ", " in ", " not_in ", " in/i ", " contains ")+pick(r, "a", "1", "a,1", "1,a,b"),
			pick(r, "100%", "x exists", "@unit exists", "x > 1", "x > 0,1", "x >= 1", "x > 50", "x < 1.5", "x <= 50"))
	}
	var rules []string
	names := []string{"default", "p"}
	for _, n := range []string{"1", "2", "3", "4"} {
		split := fmt.Sprintf("split %s=1,%[1]sb=%d%s", n, r.IntN(3), bucketing())
		rules = append(rules, condition()+pick(r, "", "", " and "+condition())+" -> "+pick(r, n, split))
		names = append(names, n, n+"b")
	}
	f := flagWith(t, rules...)
	f.Type, f.DefaultVariant, f.RolloutVariant, f.RolloutPercent = donav1.FlagType_FLAG_TYPE_STRING, "default", "p", pick[uint32](r, 0, 30, 60, 100)
	for _, name := range names {
		f.Values = append(f.Values, &donav1.FlagValue{Variant: name, Json: `"` + name + `"`})
	}
	return f
}

func TestUnreachableRulesNeverDecide(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	claim := regexp.MustCompile(`(?:rule (\d)|the (p)ercentage) (is unreachable|applies only to requests without a unit)`)
	var checked int
	for range 4000 {
		f := randomFlag(t, r)
		claims := claim.FindAllStringSubmatch(strings.Join(flagrule.Warnings(f), "\n"), -1)
		if checked += len(claims); claims == nil {
			continue
		}
		program, err := decide.Compile(&donav1.ConfigSnapshot{Service: "web", Flags: []*donav1.FlagRule{f}}, nil)
		if err != nil {
			t.Fatal(err)
		}
		for i := range 200 {
			x := pick[any](r, nil, "", "a", "A", "b", "1", 1, 1.5, true, i, fmt.Sprint("a", i), []any{"a", 2}, []any{"b", true}, []any{})
			request := decide.Request{Unit: pick(r, "", "a", "A", "1", fmt.Sprint(i), fmt.Sprint("a", i)), Attributes: []decide.Attribute{decide.Any("x", x)}}
			got, err := program.EvaluateFlag("f", &request)
			if err != nil || got.Broken {
				t.Fatalf("%v: %+v, %v", f, got, err)
			}
			if slices.ContainsFunc(claims, func(c []string) bool {
				return got.Variant[:1] == c[1]+c[2] && (c[3] == "is unreachable" || request.Unit != "")
			}) {
				t.Fatalf("unit %q with x=%#v gets %s despite %q in %v", request.Unit, x, got.Variant, claims, f)
			}
		}
	}
	if checked < 1000 {
		t.Errorf("only %d rules were reported", checked)
	}
}

func BenchmarkWarningsAboutLongLists(b *testing.B) {
	ids := make([]string, flagrule.MaxListValues)
	for i := range ids {
		ids[i] = fmt.Sprint(1_000_000 + i)
	}
	list := "@unit in " + strings.Join(ids, ",")
	f := flagWith(b, list+" -> a", list+" -> b")
	for b.Loop() {
		flagrule.Warnings(f)
	}
}
