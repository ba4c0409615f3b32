package decide_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"

	"github.com/dodona-project/dodona/internal/routing/bucket"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

func routingFlag(t testing.TB, key string, rules ...string) *donav1.FlagRule {
	t.Helper()
	f := &donav1.FlagRule{Flag: key}
	for _, text := range rules {
		rule, err := flagrule.Parse(text)
		if err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		f.Targeting = append(f.Targeting, rule)
	}
	return f
}

func boolFlag(t testing.TB, key string, rules ...string) *donav1.FlagRule {
	f := routingFlag(t, key, rules...)
	f.Type, f.DefaultVariant = donav1.FlagType_FLAG_TYPE_BOOL, "false"
	f.Values = []*donav1.FlagValue{{Variant: "false", Json: "false"}, {Variant: "true", Json: "true"}}
	return f
}

func segment(t testing.TB, name string, rules ...string) *donav1.FlagRule {
	f := &donav1.FlagRule{Flag: flagrule.SegmentPrefix + name, Type: donav1.FlagType_FLAG_TYPE_SEGMENT}
	for _, text := range rules {
		f.Targeting = append(f.Targeting, &donav1.TargetingRule{Conditions: flagrule.Conditions(routingFlag(t, "", text+" -> x").Targeting[0])})
	}
	return f
}

func withFlags(t testing.TB, s *donav1.ConfigSnapshot, flags ...*donav1.FlagRule) *decide.Program {
	t.Helper()
	s.Flags = flags
	p, err := decide.Compile(s, nil)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// evaluateForAlice builds its request on the stack, so that an escape shows as an allocation.
func evaluateForAlice(p *decide.Program, key string) (decide.FlagResult, decide.Result) {
	req := decide.Request{Unit: "alice", Attributes: []decide.Attribute{
		decide.String("country", "CH"), decide.String("city", "Zürich"), decide.String("scale", "1\u212a"), decide.Bool("beta", true),
		decide.Int("tenant", 42), decide.Float("score", 0.5), decide.String("app", "1.2.3+b7"), decide.String("joined", "2026-03-01T05:00:00.5+05:30"),
	}}
	res, _ := p.EvaluateFlag(key, &req)
	return res, p.Decide(&req)
}

func TestConditions(t *testing.T) {
	for want, all := range map[string][]string{
		"match": {"country = CH and beta = true and tenant in 7,42", "not country = DE", "not plan = pro", "score = 0.50", "tenant num_eq 42.0",
			"tenant != 7", "city in/i ZÜRICH", "city starts_with/i zÜ", "city contains/i ÜRI", "scale ends_with/i k", "city matches/i ^z.R",
			"app semver_eq 1.2.3 and app semver_le 1.2.3 and app semver_gt 1.2.3-rc.1", "joined before 2026-03-01", "joined after 2026-02-28T23:30:00Z",
			"@now after 2001-01-01", "@unit in a,b,c,d,e,f,g,h,alice", "beta exists and score exists", "100%", "not 0%", "100% by tenant",
			"100% by tenant hash unleash", "segment(swiss)", "flag(parent)", "not flag(parent) in false"},
		"no match": {"country = CH and beta = false", "not country = CH", "plan != pro", "city in zürich", "city not_in/i ZÜRICH", "city ends_with/i xzürich",
			"city starts_with/i zürichx", "app semver_gt 1.2.3", "joined after 2026-02-28T23:30:00.5Z", "joined before 2026-02-28T23:30:00.5Z",
			"@now before 2001-01-01", "@unit starts_with b", "0%", "100% by plan", "not segment(swiss)", "segment(empty)", "not flag(parent)"},
		"wrong type": {"not country > 3", "tenant != CH", "not beta = yes", "not tenant after 2026-01-01", "not city before 2026-01-01", "not segment(mistyped)"},
	} {
		for _, text := range all {
			p := withFlags(t, snapshot(t), boolFlag(t, "value", text+" -> true"), routingFlag(t, "route", text+" -> v2"), boolFlag(t, "parent", "beta = true -> true"),
				segment(t, "swiss", "country = LI", "country = CH and city exists"), segment(t, "empty"), segment(t, "mistyped", "country > 3"))
			value, decision := evaluateForAlice(p, "value")
			_, unscreened := evaluateForAlice(decide.WithoutScreen(p), "value")
			matched := want == "match"
			if value.Value.Bool(!matched) != matched || (decision.Flag >= 0) != matched || unscreened.Flag != decision.Flag ||
				(value.TypeErrors > 0) != (want == "wrong type") || decision.TypeErrors != value.TypeErrors {
				t.Errorf("%s: value %+v, decision %+v; want %s", text, value, decision, want)
			}
			if strings.Contains(text, "matches") { // package regexp uses a pool, which -race empties
				continue
			}
			if n := testing.AllocsPerRun(20, func() { evaluateForAlice(p, "value") }); n != 0 {
				t.Errorf("%s: %g allocations", text, n)
			}
		}
	}
}

func TestCohortsAndSplits(t *testing.T) {
	extended := routingFlag(t, "f", "not beta exists and plan = pro -> v1")
	extended.RolloutPercent, extended.RolloutVariant = 10, "v2"
	programs := []*decide.Program{
		withFlags(t, snapshot(t), extended), withFlags(t, snapshot(t), routingFlag(t, "f", "10% -> v2")),
		withFlags(t, snapshot(t), routingFlag(t, "f", "10% -> split v1=3,v9=0,v2=1")),
		withFlags(t, snapshot(t), routingFlag(t, "f", "50% -> split v1=75%,v2=25%")), withFlags(t, snapshot(t), routingFlag(t, "f", "0.25% by id -> v2")),
	}
	counts := map[string]int{}
	for i := range 20_000 {
		unit := fmt.Sprint(i)
		var got []string
		for _, p := range programs {
			res, _ := p.EvaluateFlag("f", &decide.Request{Unit: unit, Attributes: []decide.Attribute{decide.Int("id", int64(i))}})
			got = append(got, res.Variant)
		}
		in := bucket.In(unit, "f", 10)
		if (got[0] != "") != in || got[1] != got[0] || (got[2] != "") != in || in && got[3] != got[2] || (got[4] != "") != (bucket.Bucket(unit, "f") < 25) {
			t.Fatalf("unit %s in bucket %d: %q", unit, bucket.Bucket(unit, "f"), got)
		}
		counts[got[2]]++
	}
	if counts["v1"] < 1400 || counts["v1"] > 1600 || counts["v2"] < 430 || counts["v2"] > 570 {
		t.Errorf("a 3:1 split of 2,000 units: %v", counts)
	}
	if programs[2].Withdrawn("v2") || !programs[2].Withdrawn("v9") {
		t.Error("exactly the variants with weight in a split are in use")
	}
}

func TestValueFlagsDoNotRoute(t *testing.T) {
	flags := []*donav1.FlagRule{rollout("z", 0, "v1")}
	for i := range 70 {
		f := rollout(fmt.Sprint("a", i), 100, "v2")
		f.Type, f.Values = donav1.FlagType_FLAG_TYPE_NUMBER, []*donav1.FlagValue{{Variant: "v2", Json: "9007199254740993"}}
		flags = append(flags, f)
	}
	p := withFlags(t, snapshot(t), flags...)
	value, decision := evaluateForAlice(p, "a9")
	if value.Value.Int(0) != 9007199254740993 || value.Value.Text("other") != "other" || p.FlagVariant(value.Index, value.ValueIndex) != "v2" {
		t.Errorf("value: %+v", value)
	}
	if decision.Flag >= 0 || decision.Missed != 1 || p.Flag(0) != "z" || !p.Withdrawn("v2") {
		t.Errorf("decision: %+v", decision)
	}
}

func TestInvalidReferencesFailClosed(t *testing.T) {
	future := segment(t, "s", "a = b")
	future.HashVersion = 3
	doubling := []*donav1.FlagRule{segment(t, "s", "segment(0)"), segment(t, "60")}
	for i := range 60 {
		doubling = append(doubling, segment(t, fmt.Sprint(i), fmt.Sprintf("segment(%d) and segment(%[1]d)", i+1)))
	}
	for why, others := range map[string][]*donav1.FlagRule{
		"missing": nil, "invalid": {future}, "cycle": {segment(t, "s", "flag(f)")}, "more than 256": doubling,
		"no variant": {segment(t, "s", "flag(g) in 7"), boolFlag(t, "g")},
	} {
		f := boolFlag(t, "f", "not segment(s) -> true")
		if res, _ := evaluateForAlice(withFlags(t, snapshot(t), append(others, f)...), "f"); !res.Broken || res.Value != nil || !strings.Contains(res.Why, why) {
			t.Errorf("%s: %+v", why, res)
		}
		f.Disabled = true
		if res, _ := evaluateForAlice(withFlags(t, snapshot(t), append(others, f)...), "f"); res.Value.Bool(true) {
			t.Errorf("%s, disabled: %+v", why, res)
		}
	}
}

func TestCheckRules(t *testing.T) {
	const always = `conditions{basis_points:10000}`
	for text, field := range map[string]string{
		`type:9`: "type", `type:1`: "values", `default_variant:"a"`: "type", `type:5`: "flag", `flag:"segment:s" type:5 disabled:true`: "type",
		`type:1 values{variant:"a" json:"1"}`:                              "values[0].json",
		`type:3 values{variant:"a" json:"1e999"}`:                          "values[0].json",
		`type:4 values{variant:"a" json:"null"}`:                           "values[0].json",
		`type:3 values{variant:"a" json:"1"} values{variant:"a" json:"2"}`: "values[1].variant",
		`type:3 values{variant:"a" json:"1"} default_variant:"b"`:          "default_variant",
		`prerequisites{}`:                                                                            "prerequisites[0].attribute",
		`prerequisites{flag:"g"}`:                                                                    "prerequisites[0].values",
		`prerequisites{flag:"g" operator:2 values:"a"}`:                                              "prerequisites[0].operator",
		`prerequisites{basis_points:10001}`:                                                          "prerequisites[0].basis_points",
		`prerequisites{basis_points:50 bucketing{unleash:true}}`:                                     "prerequisites[0].basis_points",
		`prerequisites{attribute:"a" operator:21 values:"1"}`:                                        "prerequisites[0].operator",
		`prerequisites{attribute:"@now" values:"1"}`:                                                 "prerequisites[0].operator",
		`prerequisites{attribute:"@unit" operator:14 values:"1"}`:                                    "prerequisites[0].operator",
		`prerequisites{attribute:"a" operator:7 values:"1" ignore_case:true}`:                        "prerequisites[0].ignore_case",
		`prerequisites{attribute:"a" operator:19 values:"2026-02-30"}`:                               "prerequisites[0].values[0]",
		`targeting{` + always + `}`:                                                                  "targeting[0].variant",
		`targeting{` + always + ` attribute:"a" variant:"v"}`:                                        "targeting[0].conditions",
		`targeting{` + always + ` split{variant:"v"}}`:                                               "targeting[0].split",
		`targeting{` + always + ` split{variant:"v" weight:4294967295} split{variant:"w" weight:2}}`: "targeting[0].split",
	} {
		var f donav1.FlagRule
		if err := prototext.Unmarshal([]byte(text), &f); err != nil {
			t.Fatal(err)
		}
		if err := decide.CheckRules(&f); err == nil || !strings.HasPrefix(err.Error(), field+" ") {
			t.Errorf("%s: %v, want an error in %s", text, err, field)
		}
	}
}

func TestFlagFingerprints(t *testing.T) {
	s := snapshot(t)
	flags := []*donav1.FlagRule{segment(t, "s"), rollout("route", 100, "v2"), boolFlag(t, "plain"),
		boolFlag(t, "member", "segment(s) -> true"), boolFlag(t, "child", "flag(route) in v2 -> true")}
	expect := func(change func(), want ...string) {
		t.Helper()
		before := withFlags(t, s, flags...).FlagFingerprints()
		change()
		p := withFlags(t, s, flags...)
		got := slices.DeleteFunc(p.FlagKeys(), func(key string) bool { return p.FlagFingerprints()[key] == before[key] })
		if !slices.Equal(got, want) {
			t.Errorf("changed flags: %q, want %q", got, want)
		}
	}
	expect(func() { s.Endpoints = append(s.Endpoints, endpoints(t, "d v2 eu 100", "e v3 us 100")...) })
	expect(func() { flags[0].Version++ }, "member")
	expect(func() { s.QuarantinedVariants = []string{"v2"} }, "child", "route")
}
