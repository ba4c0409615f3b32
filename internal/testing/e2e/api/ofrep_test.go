//go:build linux

package api

import (
	"regexp"
	"strings"
	"syscall"
	"testing"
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
	s.StartMTLSHost("web", "other")
	s.Sh(ofrepSetup + "; dona segment set web staff --match 'a = b'")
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
		ofrepFlags + "'?flags=absent,dark'" + ofrepSwiss:                                          `{"flags":[{"key":"dark",`,
		ofrepFlags + "'?flags=absent&flags=dark'" + ofrepSwiss:                                    `{"flags":[{"key":"dark",`,
		ofrepFlags + "'?flags=absent'" + ofrepSwiss:                                               `{"flags":[]}`,
		ofrepFlags + "'?flags='" + ofrepSwiss:                                                     `{"flags":[]}`,
		ofrepFlags + "/segment:staff" + ofrepSwiss:                                                "FLAG_NOT_FOUND",
		ofrepCurl + "/services/other/ofrep/v1/evaluate/flags" + ofrepSwiss:                        "HTTP/1.1 403",
		ofrepCurl + "/metrics" + ofrepToken:                                                       "HTTP/1.1 403",
		ofrepCurl + "/dona.v1.ControlPlane/GetStatus" + ofrepToken + `--json '{"service":"web"}'`: "HTTP/1.1 403",
		ofrepCurl + "/dona.v1.ControlPlane/SetFlag" + ofrepToken + `--json {}`:                    "HTTP/1.1 403",
	} {
		s.MustPrint(0, want, script)
	}
	s.UntilPrinted(`{"flag":"dark","variant":"true","reason":"REASON_TARGETING_MATCH"`, dark+ofrepSwiss+"; dona status web --json")

	cached := ofrepFlags + " -H 'If-None-Match: W/" + regexp.MustCompile(`"[0-9a-f]{32}"`).FindString(s.Sh(ofrepFlags+ofrepSwiss)) + "'"
	s.MustPrint(0, "HTTP/1.1 304", cached+ofrepSwiss)
	s.MustPrint(0, `"value":false`, cached+ofrepToken+"-d {}")
	s.Sh("dona flag set web dark --disabled")
	s.UntilPrinted(`"value":false,"variant":"false","reason":"STATIC","metadata":{"dona.reason":"DISABLED"}`, cached+ofrepSwiss)
	s.Sh("dona service delete web")
	s.UntilPrinted("HTTP/1.1 404", dark+ofrepSwiss)
	s.MustPrint(0, `{"flags":[]}`, ofrepFlags+ofrepSwiss)
	s.Sh(`dona token revoke $(dona token list | awk '$2 == "app" {print $1}')`)
	s.UntilPrinted("HTTP/1.1 401", dark+ofrepSwiss)
}

func TestOFREPReadsStructuredContexts(t *testing.T) {
	s := newSandbox(t, "curl")
	s.StartMTLSHost()
	s.Sh(ofrepSetup + `
		dona flag set web open --type bool --match 'not groups in banned -> true'
		dona flag set web any --type bool --match 'id in 12345678901234567890 -> true' --match 'org.plan = pro -> true' \
			--match 'os semver_lt 17.0.0 -> true' --match 'signup after 2026-01-01 -> true'`)
	for _, c := range []struct{ flag, context, value string }{
		{"open", `{"groups":["x","banned"]}`, "false"},
		{"open", `{"groups":["x"]}`, "true"},
		{"open", `{"groups":{"banned":true}}`, "false"},
		{"open", `{"groups":null,"targetingKey":null}`, "true"},
		{"any", `{"id":12345678901234567890}`, "true"},
		{"any", `{"id":12345678901234567891}`, "false"},
		{"any", `{"id":1e999}`, "false"},
		{"any", `{"org":{"plan":"pro"}}`, "true"},
		{"any", `{"os":"16.4"}`, "true"},
		{"any", `{"os":"16.0.6099.109"}`, "true"},
		{"any", `{"signup":"2026-03-01T10:00:00+0100"}`, "true"},
		{"any", `{"signup":1780000000}`, "true"},
		{"any", `null`, "false"},
	} {
		s.MustPrint(0, `"value":`+c.value, ofrepFlags+"/"+c.flag+ofrepToken+`-d '{"context":`+c.context+`}'`)
	}
}

func TestOFREPHidesServerOnlyFlags(t *testing.T) {
	s := newSandbox(t, "curl")
	s.StartMTLSHost("web")
	s.Sh(ofrepSetup + "; dona token create backend --role evaluator --service web --server-flags >backend")
	const (
		secret  = ofrepFlags + "/secret"
		backend = ` -H "Authorization: Bearer $(cat backend)" -d {}`
	)
	browserView := func() string {
		var view string
		for _, url := range []string{secret, ofrepFlags, ofrepFlags + "'?flags=secret'"} {
			view += s.Sh("%s%s | grep -v '^Date:'", url, ofrepSwiss)
		}
		return view
	}
	missing := browserView()

	s.Sh("dona flag set web secret --type string --default first --server-only")
	s.UntilPrinted(`"value":"first"`, secret+backend)
	s.MustPrint(0, `"key":"secret"`, ofrepFlags+backend)
	s.MustPrint(0, `"value":"first"`, secret+" -d {} --cert id-web/cert.pem --key id-web/key.pem")
	s.Sh("dona flag set web secret --default second")
	s.UntilPrinted(`"value":"second"`, secret+backend)
	if hidden := browserView(); hidden != missing {
		t.Errorf("a browser can tell a server-only flag from a missing one:\n%s\nwant:\n%s", hidden, missing)
	}

	s.Sh("dona flag set web secret --server-only=false")
	s.UntilPrinted(`"value":"second"`, secret+ofrepSwiss)
	s.Sh("dona flag set web secret --server-only")
	s.UntilPrinted("FLAG_NOT_FOUND", secret+ofrepSwiss)

	s.MustPrint(0, "HTTP/1.1 403", ofrepCurl+"/services/other/ofrep/v1/evaluate/flags"+backend)
	s.MustPrint(0, "HTTP/1.1 403", ofrepCurl+"/metrics -G"+backend)
	s.MustPrint(0, "evaluator+server-flags", "dona token list")
	s.MustPrint(2, "applies only to the evaluator role", "dona token create x --role viewer --server-flags")
}

func TestOFREPRecordsLastUse(t *testing.T) {
	s := newSandbox(t, "curl")
	s.StartMTLSHost()
	s.Sh(ofrepSetup + `
		dona segment set web adults --match 'age >= 18'
		dona flag set web bulk --type bool --match 'segment(adults) -> true'
		dona flag set web typed --type bool --match 'age >= 18 -> true'
		dona flag set web secret --type bool --server-only`)
	detail := func(flag string) string {
		return ofrepCurl + `/dona.v1.Flags/ListFlags --fail --cert $DONA_IDENTITY/cert.pem --key $DONA_IDENTITY/key.pem --json '{"service":"web","flag":"` + flag + `"}'`
	}
	mustBeUnused := func(flag string) {
		if out := s.Sh("%s", detail(flag)); strings.Contains(out, `"last_used_unix_ms"`) {
			t.Errorf("%s counts as used:\n%s", flag, out)
		}
	}
	// Reports are best effort, so each poll evaluates again.
	s.UntilPrinted(`"last_used_unix_ms"`, ofrepFlags+"/dark"+ofrepToken+"-d {}; "+detail("dark"))
	s.UntilPrinted(`"type_errors"`, ofrepFlags+"'?flags=typed'"+ofrepToken+`-d '{"context":{"age":"old"}}'; `+detail("typed"))
	mustBeUnused("bulk")
	for _, flag := range []string{"bulk", "segment:adults"} {
		s.UntilPrinted(`"last_used_unix_ms"`, ofrepFlags+"/secret"+ofrepSwiss+"; "+ofrepFlags+ofrepSwiss+"; "+detail(flag))
	}
	mustBeUnused("secret")
}

func TestOFREPErrorsAreReadableFromOtherOrigins(t *testing.T) {
	s := newSandbox(t, "curl")
	s.StartMTLSHost("web")
	s.Sh(ofrepSetup)
	const dark = ofrepFlags + "/dark"
	for script, status := range map[string]string{
		dark + ofrepToken + `-d '{"context":'`:          "400",
		dark + ofrepToken + `-d "$(printf %66000s {})"`: "400",
		dark + " -d {}": "401",
		dark + " -d {} -H 'Authorization: Bearer undefined'":               "401",
		dark + " -d {} -H 'X-API-Key: donaapi_short'":                      "401",
		dark + " -d {} --cert id-web/cert.pem --key id-web/key.pem":        "403",
		ofrepCurl + "/services/other/ofrep/v1/evaluate/flags" + ofrepSwiss: "403",
		ofrepFlags + "/absent" + ofrepSwiss:                                "404",
		ofrepCurl + "/ofrep/v1/evaluate/flags" + ofrepSwiss:                "404",
		ofrepCurl + "/ofrep/v1/evaluate/flags -X OPTIONS":                  "204",
		ofrepCurl + "/services/web/ofrep/v1/configuration" + ofrepToken:    "404",
		dark + ofrepToken: "405",
	} {
		s.mustAllowOrigins(status, script)
	}
}

func (s *sandbox) mustAllowOrigins(status, script string) {
	s.Helper()
	out := s.Sh("%s -H 'Origin: https://a.test'", script)
	if !strings.Contains(out, "HTTP/1.1 "+status) || !strings.Contains(out, "Access-Control-Allow-Origin: *") {
		s.Errorf("%s: want status %s with CORS headers:\n%s", script, status, out)
	}
}

func TestOFREPSurvivesStoreOutage(t *testing.T) {
	s := newSandbox(t, "curl", "redis-server")
	redis := s.StartRedisForCommands()
	s.Sh("dona-host init cluster")
	s.Export("DONA_IDENTITY=cluster/admin/operator", "DONA_STORE=redis://"+redis.Address)
	s.StartHost("--config cluster/dona.yaml")
	s.Settle(ofrepSetup + `
		dona flag set web secret --type bool --server-only
		dona token create both --role evaluator --service web --service new >token`)
	const evaluate = ofrepFlags + "/dark" + ofrepSwiss
	s.UntilPrinted("TARGETING_MATCH", evaluate)
	redis.Signal(syscall.SIGSTOP)
	s.UntilPrinted(`"value":true,"variant":"true","reason":"TARGETING_MATCH","metadata":{"dona.stale":true}`, evaluate)
	s.MustPrint(0, "FLAG_NOT_FOUND", ofrepFlags+"/secret"+ofrepSwiss)
	s.MustPrint(0, `{"flags":[{"key":"dark","value":true,"variant":"true","reason":"TARGETING_MATCH","metadata":{"dona.stale":true}}]}`, ofrepFlags+ofrepSwiss)
	// An empty list would replace the flags that a browser has cached.
	s.mustAllowOrigins("503", ofrepCurl+"/services/new/ofrep/v1/evaluate/flags"+ofrepSwiss)
	redis.Signal(syscall.SIGCONT)
	s.UntilPrinted(`"reason":"TARGETING_MATCH"}`, evaluate)
}
