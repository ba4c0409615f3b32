//go:build linux

package api

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"reflect"
	"slices"
	"strconv"
	"testing"
	"time"

	of "github.com/open-feature/go-sdk/openfeature"

	"github.com/dodona-project/dodona/sdk/dona/donaof"
)

// sharedCases is how many of the generated cases every provider evaluates.
const sharedCases = 1500

// ofrepReasons are those that OFREP lists, and the one that providers report for errors.
var ofrepReasons = []of.Reason{of.StaticReason, of.TargetingMatchReason, of.SplitReason, of.DisabledReason, of.UnknownReason, of.ErrorReason}

type flagCase struct {
	Flag     string
	Fallback any
	Integer  bool // Go callers read the number as an int64
	Context  of.FlattenedContext
}

type flagDetails struct {
	Value     any
	Variant   string
	Reason    of.Reason
	ErrorCode of.ErrorCode
}

func detailsOf[T any](d of.GenericResolutionDetail[T]) flagDetails {
	return flagDetails{d.Value, d.Variant, d.Reason, d.ResolutionDetail().ErrorCode}
}

func (c flagCase) evaluate(ctx context.Context, p of.FeatureProvider) flagDetails {
	switch fallback := c.Fallback.(type) {
	case bool:
		return detailsOf(p.BooleanEvaluation(ctx, c.Flag, fallback, c.Context))
	case string:
		return detailsOf(p.StringEvaluation(ctx, c.Flag, fallback, c.Context))
	case float64:
		if !c.Integer {
			return detailsOf(p.FloatEvaluation(ctx, c.Flag, fallback, c.Context))
		}
		d := detailsOf(p.IntEvaluation(ctx, c.Flag, int64(fallback), c.Context))
		d.Value = float64(d.Value.(int64))
		return d
	}
	return detailsOf(p.ObjectEvaluation(ctx, c.Flag, c.Fallback, c.Context))
}

type ofrepDetails struct {
	flagDetails
	FlagMetadata map[string]any
}

func (d ofrepDetails) withSDKReason() flagDetails {
	if reason, ok := d.FlagMetadata["dona.reason"].(string); ok && d.ErrorCode == "" {
		d.Reason = of.Reason(reason)
	}
	return d.flagDetails
}

func generateFlagCases(n int) []flagCase {
	r := rand.New(rand.NewPCG(1, 2))
	flags := []flagCase{{Flag: "dark", Fallback: true}, {Flag: "color", Fallback: "?"}, {Flag: "limit", Fallback: 0.0}, {Flag: "layout", Fallback: []any{}}, {Flag: "route", Fallback: "?"},
		{Flag: "access", Fallback: "?"}, {Flag: "seats", Fallback: -1.0, Integer: true}, {Flag: "preview", Fallback: "?"}}
	rare := []flagCase{{Flag: "off", Fallback: "?"}, {Flag: "absent", Fallback: true}, {Flag: "dark", Fallback: "?"},
		{Flag: "killed", Fallback: true}, {Flag: "old-limit", Fallback: 9.0}, {Flag: "old-layout", Fallback: []any{"?"}}, {Flag: "old-route", Fallback: "?"}}
	cases := make([]flagCase, n)
	for i := range cases {
		c := flags[r.IntN(len(flags))]
		if i%20 == 0 {
			c = rare[r.IntN(len(rare))]
		}
		c.Context = of.FlattenedContext{}
		set := func(name string, values ...any) {
			if r.IntN(8) > 0 {
				c.Context[name] = values[r.IntN(len(values))]
			}
		}
		set(of.TargetingKey, fmt.Sprint("user-", i), fmt.Sprint("用户 😀", i))
		set("country", "CH", "ch", "DE", "", nil, 41, []any{"CH"})
		set("email", "a@example.com", "É@EXAMPLE.COM", "b@other.test", "c@other.test", map[string]any{"a": 1})
		set("beta", true, false, "true", 1)
		set("tenant", r.IntN(100), float64(r.IntN(100)), "42", 42, 0.5, 1e21)
		set("app", "1.2.3", "v2.0.0", "2.0.0-rc.1", "2.0", "1", "1.0.6099.109", "latest")
		set("ip", "10.1.2.3", "::ffff:10.0.0.1", "192.0.2.1")
		set("joined", time.Unix(1_740_000_000+r.Int64N(5e7), 0).In(time.FixedZone("", 19800)), "2026-01-01", "soon",
			"2026-03-01T10:00:00+0100", "2026-03-01T10:00:00", 1_780_000_000, 1_780_000_000_000)
		set("groups", []any{"banned"}, []any{"x", "beta"}, []any{"x"}, []any{}, "beta", []any{7, nil}, map[string]any{"beta": true})
		set("org", map[string]any{"plan": "pro", "size": 500}, map[string]any{"plan": []any{"pro"}}, map[string]any{"size": "many"}, "acme")
		cases[i] = c
	}
	return cases
}

func TestOFREPProvidersAgreeWithGoSDK(t *testing.T) {
	s := newSandbox(t, "node", "npm")
	packages, goClient := s.NodePackages("internal/testing/e2e/api/testdata/flags"), s.Checkout(".cache/systest/ofrep-client")
	if out, err := exec.Command("go", "build", "-C", packages, "-buildvcs=false", "-ldflags=-s -w", "-o", goClient, ".").CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}
	s.StartMTLSHost("web")
	client := s.DialSDK("web")
	s.registerVariants(client, "v1", "v2")
	s.Sh("%s", `dona segment set web staff --match 'email ends_with/i @example.com and ip cidr 10.0.0.0/8' --match '@unit ends_with 77'
		dona flag set web dark --type bool --percent 33.33 --match 'segment(staff) -> true' --match 'beta = true and not country in/i CH -> true'
		dona flag set web color --type string --default '' --require 'flag(dark)' --match '80% -> split red=1,"dark blue"=2 by tenant'
		dona flag set web limit --type number --default 10 --match 'tenant = 42 -> -0.5' --match 'tenant > 50 and app semver_le 2.0.0 -> 1e6'
		dona flag set web layout --type json --default '[1,null]' --match 'joined after 2026-01-01 -> {"title": "<ü>", "columns": 3}'
		dona flag set web route --percent 100 --variant v1 --match 'country = DE -> v9' --match 'not segment(staff) and 50% -> v2'
		dona flag set web off --type string --default safe --value risky --percent 100 --disabled
		dona flag set web access --type string --default none --match 'groups in beta -> beta' --match 'org.plan = pro -> pro' --match 'not groups in banned -> open'
		dona flag set web seats --type number --default 1 --match 'org.size >= 100 -> 100' --match 'app semver_lt 2.0.0 -> 2'
		dona flag set web preview --percent 30 --variant v2
		dona flag set web killed --type bool --percent 100 --disabled
		dona flag set web old-limit --type number --default 0 --value 5 --percent 100 --disabled
		dona flag set web old-layout --type json --default '{}' --value '[1]' --percent 100 --disabled
		dona flag set web old-route --percent 100 --variant v2 --disabled`)
	provider, cases := donaof.New(s.currentFlags(client), donaof.Config{}), generateFlagCases(10_000)
	var want []flagDetails
	outcomes := map[string]int{}
	for i, c := range cases {
		want = append(want, c.evaluate(t.Context(), provider))
		if i < sharedCases {
			outcomes[fmt.Sprint(c.Flag, want[i])]++
		}
	}
	if len(outcomes) != 30 {
		t.Errorf("the contexts reached %d of the 30 possible outcomes: %v", len(outcomes), outcomes)
	}
	encoded, err := json.Marshal(cases)
	s.Must(err)
	s.Write("cases.json", string(encoded))
	s.Sh("dona token create app --role evaluator --service web --service new >token")
	s.Export("NODE_EXTRA_CA_CERTS=id-web/bundle.pem", "SSL_CERT_FILE=id-web/bundle.pem")
	commands := map[string]string{"go": strconv.Quote(goClient), "node": fmt.Sprintf("node %q node", packages+"/evaluate.js"), "web": fmt.Sprintf("node %q web", packages+"/evaluate.js")}
	run := func(name, service string, count int) (results []ofrepDetails) {
		s.Sh(`%s https://$DONA_HTTP_LISTEN/services/%s "$(cat token)" %d >results.json`, commands[name], service, count)
		s.Must(json.Unmarshal([]byte(s.Read("results.json")), &results))
		return results
	}
	for name, count := range map[string]int{"go": sharedCases, "node": len(cases), "web": sharedCases} {
		got := run(name, "web", count)
		for i, c := range cases[:count] {
			want := want[i]
			if name == "node" && want.Variant == "" && want.ErrorCode == "" {
				// This provider predates responses without a value. It also returns the code's default.
				want.Reason, want.ErrorCode = of.ErrorReason, of.GeneralCode
			}
			if !slices.Contains(ofrepReasons, got[i].Reason) || !reflect.DeepEqual(got[i].withSDKReason(), want) {
				t.Errorf("%+v: the %s provider has %+v, the SDK %+v", c, name, got[i], want)
				break
			}
		}
		if got := run(name, "new", 1)[0]; got.ErrorCode != of.FlagNotFoundCode {
			t.Errorf("the %s provider has %+v for a service that does not exist yet", name, got)
		}
	}
}
