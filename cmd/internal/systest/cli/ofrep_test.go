//go:build linux

package cli

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"reflect"
	"regexp"
	"syscall"
	"testing"
	"time"

	of "github.com/open-feature/go-sdk/openfeature"

	"github.com/dodona-project/dodona/sdk/dona/donaof"
)

const (
	ofrepCurl  = `curl -si --http1.1 --cacert $DONA_IDENTITY/bundle.pem https://$DONA_HTTP_LISTEN`
	ofrepFlags = ofrepCurl + "/services/web/ofrep/v1/evaluate/flags"
	ofrepToken = ` -H "Authorization: Bearer $(cat token)" `
	ofrepSwiss = ofrepToken + `-d '{"context":{"targetingKey":"u","country":"CH"}}'`
	ofrepSetup = `dona flag set web dark --type bool --match 'country = CH -> true' --match '@now after 2099-01-01 -> true'
		dona token create app --role evaluator --service web >token`
)

func TestOFREPProtocol(t *testing.T) {
	s := newSandbox(t, "curl")
	s.startMTLSHost("web", "other")
	s.sh(ofrepSetup + "; dona segment set web staff --match 'a = b'")
	const dark = ofrepFlags + "/dark"
	for script, want := range map[string]string{
		ofrepFlags + ofrepSwiss:                                      `{"flags":[{"key":"dark","value":true,"variant":"true","reason":"TARGETING_MATCH"}]}`,
		dark + ` -H "X-API-Key: $(cat token)" -X POST`:               `"value":false`,
		dark + ofrepToken + `-d '{"context":{"@now":"2100-01-01"}}'`: `"value":false`,
		dark + ofrepToken + `-d '{"context":{"targetingKey":7}}'`:    "INVALID_CONTEXT",
		dark + ofrepToken + `-d '{"country":"CH"}'`:                  "INVALID_CONTEXT",
		dark + ofrepToken + `-d '{"context":'`:                       "PARSE_ERROR",
		dark + ofrepToken + `-d "$(printf %66000s {})"`:              "larger than 65536",
		dark + ofrepToken: "HTTP/1.1 405",
		dark + " -d {}":   "HTTP/1.1 401",
		dark + " -d {} --cert id-web/cert.pem --key id-web/key.pem":                               "HTTP/1.1 200",
		dark + " -d {} --cert id-other/cert.pem --key id-other/key.pem":                           "HTTP/1.1 403",
		dark + " -d {} --cert id-web/cert.pem --key id-web/key.pem -H 'Origin: https://a.test'":   "HTTP/1.1 403",
		dark + ofrepSwiss + " -H 'Origin: https://a.test'":                                        "Access-Control-Allow-Origin: *",
		dark + " -X OPTIONS -H 'Origin: https://a.test'":                                          "HTTP/1.1 204",
		ofrepFlags + "/segment:staff" + ofrepSwiss:                                                "FLAG_NOT_FOUND",
		ofrepCurl + "/services/other/ofrep/v1/evaluate/flags" + ofrepSwiss:                        "HTTP/1.1 403",
		ofrepCurl + "/metrics" + ofrepToken:                                                       "HTTP/1.1 403",
		ofrepCurl + "/dona.v1.ControlPlane/GetStatus" + ofrepToken + `--json '{"service":"web"}'`: "HTTP/1.1 403",
		ofrepCurl + "/dona.v1.ControlPlane/SetFlag" + ofrepToken + `--json {}`:                    "HTTP/1.1 403",
	} {
		s.mustPrint(0, want, script)
	}
	s.untilPrinted(`{"flag":"dark","variant":"true","reason":"REASON_TARGETING_MATCH"`, dark+ofrepSwiss+"; dona status web --json")

	cached := ofrepFlags + " -H 'If-None-Match: W/" + regexp.MustCompile(`"[0-9a-f]{32}"`).FindString(s.sh(ofrepFlags+ofrepSwiss)) + "'"
	s.mustPrint(0, "HTTP/1.1 304", cached+ofrepSwiss)
	s.mustPrint(0, `"value":false`, cached+ofrepToken+"-d {}")
	s.sh("dona flag set web dark --disabled")
	s.untilPrinted(`"value":false,"variant":"false","reason":"DISABLED"`, cached+ofrepSwiss)
	s.sh("dona service delete web")
	s.untilPrinted("HTTP/1.1 404", dark+ofrepSwiss)
	s.sh(`dona token revoke $(dona token list | awk '$2 == "app" {print $1}')`)
	s.untilPrinted("HTTP/1.1 401", dark+ofrepSwiss)
}

func TestOFREPSurvivesStoreOutage(t *testing.T) {
	s := newSandbox(t, "curl", "redis-server")
	redis := s.startRedis()
	s.sh("dona-host init cluster")
	s.setenv("DONA_IDENTITY=cluster/admin/operator", "DONA_STORE=redis://"+redis.Address)
	s.startHost("--config cluster/dona.yaml")
	s.retry(ofrepSetup)
	const evaluate = ofrepFlags + "/dark" + ofrepSwiss
	s.untilPrinted("TARGETING_MATCH", evaluate)
	redis.Signal(syscall.SIGSTOP)
	s.untilPrinted(`"value":true,"variant":"true","reason":"STALE"`, evaluate)
	redis.Signal(syscall.SIGCONT)
	s.untilPrinted("TARGETING_MATCH", evaluate)
}

type flagCase struct {
	Flag     string
	Fallback any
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

func generateFlagCases(n int) []flagCase {
	r := rand.New(rand.NewPCG(1, 2))
	flags := []flagCase{{Flag: "dark", Fallback: true}, {Flag: "color", Fallback: "?"}, {Flag: "limit", Fallback: 0.0}, {Flag: "layout", Fallback: []any{}}, {Flag: "route", Fallback: "?"}}
	rare := []flagCase{{Flag: "off", Fallback: "?"}, {Flag: "absent", Fallback: true}, {Flag: "dark", Fallback: "?"}}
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
		set("app", "1.2.3", "v2.0.0", "2.0.0-rc.1", "2.0")
		set("ip", "10.1.2.3", "::ffff:10.0.0.1", "192.0.2.1")
		set("joined", time.Unix(1_740_000_000+r.Int64N(5e7), 0).In(time.FixedZone("", 19800)), "2026-01-01", "soon")
		cases[i] = c
	}
	return cases
}

func TestNodeProviderAgreesWithGoSDK(t *testing.T) {
	s := newSandbox(t, "node", "npm")
	packages := s.nodePackages("flags")
	s.startMTLSHost("web")
	client := s.dial("web")
	s.registerVariants(client, "v1", "v2")
	s.sh("%s", `dona segment set web staff --match 'email ends_with/i @example.com and ip cidr 10.0.0.0/8' --match '@unit ends_with 77'
		dona flag set web dark --type bool --percent 33.33 --match 'segment(staff) -> true' --match 'beta = true and not country in/i CH -> true'
		dona flag set web color --type string --default '' --require 'flag(dark)' --match '80% -> split red=1,"dark blue"=2 by tenant'
		dona flag set web limit --type number --default 10 --match 'tenant = 42 -> -0.5' --match 'tenant > 50 and app semver_le 2.0.0 -> 1e6'
		dona flag set web layout --type json --default '[1,null]' --match 'joined after 2026-01-01 -> {"title": "<ü>", "columns": 3}'
		dona flag set web route --percent 100 --variant v1 --match 'country = DE -> v9' --match 'not segment(staff) and 50% -> v2'
		dona flag set web off --type string --default safe --value risky --percent 100 --disabled`)
	provider, cases := donaof.New(s.currentFlags(client), donaof.Config{}), generateFlagCases(10_000)
	var want, got []flagDetails
	for _, c := range cases {
		switch fallback := c.Fallback.(type) {
		case bool:
			want = append(want, detailsOf(provider.BooleanEvaluation(t.Context(), c.Flag, fallback, c.Context)))
		case string:
			want = append(want, detailsOf(provider.StringEvaluation(t.Context(), c.Flag, fallback, c.Context)))
		case float64:
			want = append(want, detailsOf(provider.FloatEvaluation(t.Context(), c.Flag, fallback, c.Context)))
		default:
			want = append(want, detailsOf(provider.ObjectEvaluation(t.Context(), c.Flag, fallback, c.Context)))
		}
	}
	encoded, err := json.Marshal(cases)
	s.must(err)
	s.Write("cases.json", string(encoded))
	s.sh(`NODE_EXTRA_CA_CERTS=id-web/bundle.pem node %q https://$DONA_HTTP_LISTEN/services/web "$(dona token create app --role evaluator --service web)"`, packages+"/evaluate.js")
	s.must(json.Unmarshal([]byte(s.read("results.json")), &got))
	outcomes := map[string]int{}
	for i, c := range cases {
		if !reflect.DeepEqual(got[i], want[i]) {
			t.Fatalf("%+v: Node.js has %+v, Go %+v", c, got[i], want[i])
		}
		outcomes[fmt.Sprint(c.Flag, got[i])]++
	}
	if len(outcomes) != 17 {
		t.Errorf("the contexts reached %d of the 17 possible outcomes: %v", len(outcomes), outcomes)
	}
}
