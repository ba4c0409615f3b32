package decide_test

import (
	"encoding/json"
	"math"
	bignum "math/big"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// Each case is also tested negated, directly and through a segment, a flag and a prerequisite.
func TestAttributeForms(t *testing.T) {
	type role string
	var loop any
	loop = &loop
	cyclic := map[string]any{"b": 1}
	cyclic["a"] = cyclic
	const march = "a after 2026-03-01T08:59:00Z and a before 2026-03-01T09:01:00Z"
	for _, c := range []struct {
		condition string
		want      truth
		values    []any
	}{
		{"a in banned", yes, []any{[]string{"banned", "x"}, []any{1, nil, "banned"}, [1]role{"banned"}, new("banned")}},
		{"a in banned", no, []any{[]string{}, []any{"x", nil}, nil, (*time.Time)(nil)}},
		{"a in banned", unknown, []any{[]any{"x", 1}, [][]string{{"banned"}}, map[string]bool{"banned": true}, map[int]int{}, struct{}{},
			[]byte("banned"), make([]string, 1001), loop, math.NaN(), json.Number("1e999")}},
		{"a not_in banned", no, []any{[]string{"x", "banned"}, []any{1, "banned"}, nil}},
		{"a not_in banned", yes, []any{[]string{"x"}, []string(nil)}},
		{"a not_in banned", unknown, []any{[]any{"x", 1}}},
		{"a exists", yes, []any{[]any{}, map[string]any{}}},
		{"a.a.b = 1", yes, []any{cyclic, map[role]any{"a.b": uint8(1), "a": map[string]int{"b": 2}}}},
		{"a.b exists", no, []any{"text", map[string]any{"b": nil}}},
		{"a.b exists", unknown, []any{[]any{cyclic}, struct{ b int }{1}}},
		{"a matches x{1000}", unknown, []any{slices.Repeat([]string{strings.Repeat("y", 100)}, 300)}},
		{"a in 12345678901234567890", yes, []any{json.Number("12345678901234567890"), uint64(12345678901234567890), new(bignum.Int).SetUint64(12345678901234567890)}},
		{"a in 12345678901234567890", no, []any{json.Number("12345678901234567891")}},
		{"100% by a", unknown, []any{true, []int{1}, strings.Repeat("x", 1025)}},
		{"a cidr 10.0.0.0/8", yes, []any{net.IPv4(10, 1, 2, 3)}},
		{"a = True", yes, []any{true}},
		{"a semver_lt 17.0.0", yes, []any{"16.4", "16", "16.0.6099.109", "17.0-beta"}},
		{"a semver_eq 24.04", yes, []any{"24.04", "24.4", "v24.04.00"}},
		{"a semver_lt 24.10", yes, []any{"24.04"}},
		{"a semver_lt 17.0.0", unknown, []any{16.4, "16.0.0.0.1", "01.03.2026"}},
		{march, yes, []any{"2026-03-01T10:00:00+0100", "2026-03-01T10:00+01", "2026-03-01 09:00:00.123456", "2026-03-01t09:00:00z", "2026-03-01 03:30:00 -0530",
			"2026-03-01 09:00:00 UTC", 1772355600, 1772355600.5, 1772355600000, "1772355600", "1772355600000", time.Unix(1772355600, 0)}},
		{march, unknown, []any{2026, "20260301", 1772355600000000, "2026-03-01T", "2026-03-01T09:00:00+", "2026-03-01T09:00:00 CET", "2026-03-01x", "03/01/2026", math.Inf(1)}},
	} {
		gated := boolFlag(t, "gated", "100% -> true")
		gated.Prerequisites = segment(t, "", "flag(direct) in false").Targeting[0].Conditions
		p := withFlags(t, snapshot(t), gated, segment(t, "s", c.condition), boolFlag(t, "direct", c.condition+" -> true"), routingFlag(t, "route", c.condition+" -> v2"),
			boolFlag(t, "not-segment", "not segment(s) -> true"), boolFlag(t, "not-flag", "not flag(direct) -> true"), boolFlag(t, "not-route", "not flag(route) in v2 -> true"))
		for i, value := range c.values {
			req := decide.Request{Attributes: []decide.Attribute{decide.Any("a", value)}}
			for _, key := range p.FlagKeys() {
				want := c.want == no
				if key == "direct" || key == "route" {
					want = c.want == yes
				}
				res, lines, err := p.ExplainFlag(key, req)
				if err != nil || (res.Variant == "true" || res.Variant == "v2") != want || (res.TypeErrors > 0) != (c.want == unknown) {
					t.Errorf("%s, value %d, flag %s: %+v, %v", c.condition, i, key, res, err)
				}
				text := strings.Join(lines, "\n")
				if named := strings.Contains(text, "wrong type (a") || strings.Contains(text, "could not use a"); named != (c.want == unknown) {
					t.Errorf("%s, value %d, flag %s is explained as:\n%s", c.condition, i, key, text)
				}
			}
		}
	}
}

func TestScalarFormsAllocateNothing(t *testing.T) {
	p := withFlags(t, snapshot(t), segment(t, "s", "os semver_lt 17.0.0 and at after 2026-01-01 and ms after 2026-01-01"),
		boolFlag(t, "f", "segment(s) and id in 12345678901234567890 and not org.plan exists -> true"))
	p.RecordUses(func() {})
	id := decide.Any("id", json.Number("12345678901234567890"))
	n := testing.AllocsPerRun(20, func() {
		req := decide.Request{Attributes: []decide.Attribute{id, decide.Any("os", "16.0.6099.109"),
			decide.String("at", "2026-03-01T10:00:00+0100"), decide.Int("ms", 1772355600000)}}
		if res, _ := p.EvaluateFlag("f", &req); !res.Value.Bool(false) {
			t.Error("the rule does not match")
		}
	})
	if n != 0 {
		t.Errorf("%g allocations", n)
	}
}
