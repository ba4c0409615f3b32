package decide_test

import (
	"fmt"
	"testing"

	"github.com/dodona-project/dodona/internal/spec/flagrule"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// recording compiles flags whose variant has no endpoint, so that a decision evaluates all of them.
func recording(t *testing.T, flags ...*donav1.FlagRule) *decide.Program {
	t.Helper()
	p, err := decide.Compile(&donav1.ConfigSnapshot{Service: "shop", Flags: flags, Endpoints: []*donav1.Endpoint{{Id: "e", Variant: "v1", LbWeight: 1}}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	p.RecordUses(func() {})
	return p
}

func TestPercentagesCountRequestsWithoutUnit(t *testing.T) {
	when := func(flag string, c *donav1.Condition) *donav1.FlagRule {
		return &donav1.FlagRule{Flag: flag, Targeting: []*donav1.TargetingRule{{Conditions: []*donav1.Condition{c}, Variant: "v2"}}}
	}
	share := func(basisPoints uint32, attribute string) *donav1.Condition {
		return &donav1.Condition{Subject: &donav1.Condition_BasisPoints{BasisPoints: basisPoints}, Bucketing: &donav1.Bucketing{Attribute: attribute}}
	}
	split := func(flag string, weight uint32) *donav1.FlagRule {
		f := when(flag, share(10000, ""))
		f.Targeting[0].Variant, f.Targeting[0].Split = "", []*donav1.SplitShare{{Variant: "v2", Weight: 1}, {Variant: "v3", Weight: weight}}
		return f
	}
	counted := []*donav1.FlagRule{
		{Flag: "half", RolloutPercent: 50, RolloutVariant: "v2"},
		{Flag: "value", Type: donav1.FlagType_FLAG_TYPE_BOOL, Values: []*donav1.FlagValue{{Variant: "on", Json: "true"}}, RolloutPercent: 50, RolloutVariant: "on"},
		when("condition", share(2500, "")),
		when("dependent", &donav1.Condition{Subject: &donav1.Condition_Flag{Flag: "half"}, Values: []string{"v2"}}),
		split("split", 1),
	}
	for i := range 70 { // more than the screen covers
		counted = append(counted, &donav1.FlagRule{Flag: fmt.Sprint("more-", i), RolloutPercent: 30, RolloutVariant: "v2"})
	}
	flags := append([]*donav1.FlagRule{
		{Flag: "all", RolloutPercent: 100, RolloutVariant: "v2"},
		{Flag: "none", RolloutVariant: "v2"},
		{Flag: "disabled", RolloutPercent: 50, RolloutVariant: "v2", Disabled: true},
		when("condition-all", share(10000, "")),
		when("condition-none", share(0, "")),
		when("by-attribute", share(5000, "tenant")),
		when("named-users", &donav1.Condition{Subject: &donav1.Condition_Attribute{Attribute: flagrule.Unit}, Values: []string{"kim"}}),
		split("one-share", 0),
	}, counted...)
	want := map[string]bool{}
	for _, f := range counted {
		want[f.Flag] = true
	}
	needs := flagrule.NeedsUnit(flags)

	for name, evaluate := range map[string]func(*decide.Program, *decide.Request){
		"decisions": func(p *decide.Program, req *decide.Request) {
			p.Explain(*req)
			p.Decide(req)
			_, _ = p.EvaluateFlag("value", req)
		},
		"evaluations": func(p *decide.Program, req *decide.Request) {
			for _, f := range flags {
				if res, err := p.EvaluateFlag(f.Flag, req); err != nil || res.Broken {
					t.Fatal(f.Flag, res.Why, err)
				}
			}
		},
	} {
		p := recording(t, flags...)
		for i := range 7 {
			evaluate(p, &decide.Request{Unit: fmt.Sprint("user-", i)})
		}
		for range 3 {
			evaluate(p, &decide.Request{})
		}
		uses := p.TakeUses()
		if len(uses) != len(flags) {
			t.Errorf("%s: %d flags were used, want %d", name, len(uses), len(flags))
		}
		for _, u := range uses {
			expected := [2]uint32{}
			if want[u.Flag] {
				expected = [2]uint32{7, 3}
			}
			if got := [2]uint32{u.WithUnit, u.WithoutUnit}; got != expected || needs[u.Flag] != want[u.Flag] {
				t.Errorf("%s of %s: with and without a unit %v, want %v; NeedsUnit is %t", name, u.Flag, got, expected, needs[u.Flag])
			}
		}
	}
}

func TestBusyCallersCountASample(t *testing.T) {
	p := recording(t, &donav1.FlagRule{Flag: "half", RolloutPercent: 50, RolloutVariant: "v2"})
	for range 2 {
		allocations := testing.AllocsPerRun(1000, func() {
			p.Decide(&decide.Request{Unit: "kim"})
			for range 3 {
				p.Decide(&decide.Request{})
			}
		})
		if u := p.TakeUses()[0]; u.WithUnit != 64 || u.WithoutUnit != 192 || allocations != 0 {
			t.Errorf("got %v and %g allocations, want 64 evaluations with a unit, 192 without and no allocation", u, allocations)
		}
	}
}
