package httpjson

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/dodona-project/dodona/builtin/internal/fetch"
	"github.com/dodona-project/dodona/internal/spec/backend"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

var _ map[Config]bool // Config is comparable

// serve starts a server and configures it for the provider.
func serve(t *testing.T, handler http.HandlerFunc) string {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	t.Setenv(backend.Env, fmt.Sprintf(`[{"URL": %q}]`, server.URL))
	return server.URL
}

// evaluate returns "CONFIG error", or the outcome and detail of one evaluation.
func evaluate(t *testing.T, url, fields string, req *pluginv1.EvaluateRequest) string {
	t.Helper()
	c := Config{URL: url}
	if err := json.Unmarshal([]byte("{"+fields+"}"), &c); err != nil {
		t.Fatal(fields, err)
	}
	if err := (Analysis{}).Configure(t.Context(), c); err != nil {
		return "CONFIG " + err.Error()
	}
	req.Query.TimeoutMs = 60_000
	r := c.evaluate(t.Context(), req)
	outcome := strings.TrimPrefix(r.Verdict.String(), "VERDICT_")
	if r.InvalidQuery {
		outcome = "INVALID"
	} else if r.HasValue {
		outcome = fmt.Sprintf("=%v;", r.Value)
	}
	return outcome + " " + r.Detail
}

func TestResponses(t *testing.T) {
	const (
		points  = `"path": "$.series[*].points[*][1]"`
		last    = points + `, "reduce": "last"`
		orZero  = last + `, "default": 0`
		newest  = `"path": "$.series[0].points[-1][1]"`
		sparse  = `{"series": [{"points": [[1, 0.25], [2, null], [3, "1.25"], [4, 0.75], [5, "NaN"], [6, null]]}]}`
		elastic = `"path": "count", "require": {"timed_out": false, "_shards.failed": 0}`
		influx  = `"path": "$.results[*].series[*].values[*][1]", "reduce": "sum", "default": 0`
		status  = `"status": {"pass": [200, 204], "breach": [503]}`
	)
	// The bound is max 0.5. A response may start with its status.
	cases := []struct{ config, response, want string }{
		{last, sparse, "=0.75;"},
		{points + `, "reduce": "max"`, sparse, "=1.25;"},
		{points + `, "reduce": "min"`, sparse, "=0.25;"},
		{points + `, "reduce": "sum"`, sparse, "=2.25;"},
		{points + `, "reduce": "mean"`, sparse, "=0.75;"},
		{points, sparse, "=1.25; 2 of 6 series are out of bounds"},
		{`"path": "dps.*", "reduce": "last"`, `{"dps": {"20": 2, "10": 1, "30": null}}`, "=2;"},
		{`"path": "[*][*]", "reduce": "max"`, `[[1, "+Inf"]]`, "=+Inf;"},
		{last, `{"series": [{"points": [[1, 0]]}, {"points": [[1, 0.9]]}]}`, "=0.9; 1 of 2 series are out of bounds; the worst is 0.9 in [1]"},
		{last, `{"series": [{"points": [[1, 0.4]]}, {"points": [[1, 0]]}]}`, "=0.4; 0 of 2"},
		{last, `{"series": [{"points": [[1, null]]}, {"points": [[1, 0.9]]}]}`, "=0.9;"},
		{last, `{"series": [{"points": [[1, null]]}, {"points": [[1, 0]]}]}`, "MISSING no data: the result is empty (1 of 2 series"},
		{last, `{"series": [{"points": [[1, "high"], [2, 0]]}]}`, "MISSING type"},

		{last, `{"series": []}`, "MISSING no data"},
		{orZero, `{"series": []}`, "=0; the result is empty"},
		{orZero, `{"series": null, "error": "", "errors": []}`, "=0;"},
		{orZero, `{"series": [{"points": [[1, null]]}, {"points": [[1, 0.9]]}]}`, "=0.9;"},
		{orZero, `{"data": []}`, `MISSING no data: nothing at "series"`},
		{orZero, `{"series": [{"pointlist": [[1, 0.9]]}]}`, `MISSING no data: nothing at "points"`},
		{orZero, `{"series": [{"points": [[0.9]]}]}`, `MISSING no data: nothing at "1"`},
		{orZero, `{"series": 9}`, "MISSING type"},
		{orZero, `{}`, "MISSING no data"},
		{orZero, ``, "MISSING bad body"},
		{newest + `, "default": 0`, `{"series": []}`, "=0;"},
		{newest + `, "default": 0`, sparse, "MISSING no data: the point is null; use [*] and reduce"},
		{influx, `{"results": [{"statement_id": 0}]}`, "=0;"},
		{influx, `{"results": [{"statement_id": 0, "error": "database not found"}]}`, "INVALID error: the server reported: database not found"},

		{newest, `{"status": "error", "error": "bad scope", "series": []}`, "INVALID error: the server reported: bad scope"},
		{orZero, `{"status": "error", "message": "bad scope", "series": []}`, "INVALID error: the server reported: bad scope"},
		{orZero, `{"errors": [{"message": "bad scope"}], "series": null}`, "INVALID error: the server reported: bad scope"},
		{orZero, `{"error": {"code": 7}, "series": []}`, "INVALID error: the server reported: code 7"},
		{orZero, `{"success": false, "series": []}`, "INVALID"},
		{orZero, `400 {"error": "bad scope"}`, "INVALID invalid query: the server returned 400: bad scope"},
		{orZero, `503 {"series": []}`, "MISSING unreachable"},
		{`"path": "count"`, `{"status": "error", "count": 0}`, "INVALID"},
		// These fields are data.
		{`"path": "failed"`, `{"status": "error", "failed": 3}`, "=3;"},
		{`"path": "errors"`, `{"errors": 0.1, "error": "none"}`, "=0.1;"},
		{`"path": "p99"`, `{"errors": "3", "error": 0.1, "p99": null}`, "MISSING no data"},
		{`"path": "['*']"`, `{"*": 0.1, "a": 9}`, "=0.1;"},

		{elastic, `{"timed_out": false, "_shards": {"failed": 0}, "count": 0}`, "=0;"},
		{elastic, `{"timed_out": true, "_shards": {"failed": 4}, "count": 0}`, "MISSING require: _shards.failed is 4, expected 0"},
		{elastic, `{"_shards": {"failed": 0}, "count": 9}`, "MISSING require: timed_out is null or absent, expected false"},
		{elastic, `{"timed_out": {}, "_shards": {"failed": 0}, "count": 0}`, "MISSING require"},
		{`"path": "n", "require": {"a[*]": ["x", "y"], "w": null}`, `{"n": 0, "a": ["y", "x"], "w": []}`, "=0;"},
		{`"path": "n", "require": {"a[*]": ["x", "y"]}`, `{"n": 0, "a": ["z", "x"]}`, `MISSING require: a[*] is "z"`},
		{`"path": "n", "require": {"a[*]": "x"}`, `{"n": 0, "a": []}`, "MISSING require"},

		{`"path": "ok"`, `{"ok": false}`, "MISSING type: the value is not a number; set expect"},
		{`"path": "ok", "expect": true`, `{"ok": true}`, "PASS ok is true"},
		{`"path": "ok", "expect": true`, `{"ok": false}`, "BREACH ok is false, expected true"},
		{`"path": "ok", "expect": false`, `{"ok": true}`, "BREACH"},
		{`"path": "ok", "expect": true`, `{"ok": "true"}`, "MISSING type"},
		{`"path": "ok", "expect": true`, `{"ok": null}`, "MISSING no data"},
		{`"path": "status", "expect": "ok"`, `{"status": "error"}`, "BREACH"},
		{`"path": "[*]", "expect": ["ok", "warn"]`, `["ok", "warn"]`, "PASS"},
		{`"path": "[*]", "expect": ["ok", "warn"]`, `["ok", "down", null]`, `BREACH [*] is "down"`},
		{`"path": "[*]", "expect": "ok"`, `[]`, "MISSING no data"},
		{status, "fine", "PASS the server returned 200"},
		{status, "204 ", "PASS"},
		{status, "503 down", "BREACH the server returned 503"},
		{status, "502 ", "MISSING"},
		{status, "401 ", "INVALID"},
		{status, strings.Repeat("x", fetch.MaxBody+1), "MISSING bad body"},
		{`"status": {"pass": [204]}`, "{}", "MISSING status"},
		{`"path": "ok", "expect": true, "status": {"breach": [503]}`, `503 {"ok": false}`, "BREACH"},

		{`"path": "[*]"`, "[" + strings.Repeat("0,", fetch.MaxBody/2-2) + "1]", "=1; 1 of 524287"},
		{`"path": "` + strings.Repeat("[*]", 9) + `"`, "", "CONFIG path: the limits"},
		{``, "", "CONFIG set either"},
		{status + `, "path": "a"`, "", "CONFIG set either"},
		{status + `, "default": 0`, "", "CONFIG reduce, default"},
		{`"status": {"pass": [200], "breach": [200]}`, "", "CONFIG status.pass and"},
		{newest + `, "reduce": "max"`, "", "CONFIG reduce needs a wildcard"},
		{last + `, "expect": 1`, "", "CONFIG expect cannot"},
		{`"path": "a", "expect": [{}]`, "", "CONFIG expect must"},
		{`"path": "a", "expect": []`, "", "CONFIG expect must"},
		{`"path": "a", "require": {"b": {"c": 1}}`, "", "CONFIG require: b must"},
		{`"path": "a", "require": {"b[": 1}`, "", "CONFIG require: path"},
	}
	url := serve(t, func(w http.ResponseWriter, r *http.Request) {
		i, _ := strconv.Atoi(r.URL.Path[1:])
		response := cases[i].response
		code, body, _ := strings.Cut(response, " ")
		if status, err := strconv.Atoi(code); err == nil {
			w.WriteHeader(status)
			response = body
		}
		fmt.Fprint(w, response)
	})
	for i, c := range cases {
		req := &pluginv1.EvaluateRequest{Query: &donav1.AnalysisQuery{MaxValue: 0.5}}
		if got := evaluate(t, fmt.Sprint(url, "/", i), c.config, req); !strings.HasPrefix(got, c.want) {
			t.Errorf("%s on %.100s:\n got %s\nwant %s", c.config, c.response, got, c.want)
		}
	}
}

func TestBounds(t *testing.T) {
	url := serve(t, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "[5, 1, 7]") })
	for want, q := range map[string]*donav1.AnalysisQuery{
		"=1; 1 of 3":                             {NoMaxValue: true, HasMinValue: true, MinValue: 2},
		"=7; 1 of 3":                             {MaxValue: 6, HasMinValue: true},
		"INVALID config: the query has no bound": {NoMaxValue: true},
	} {
		if got := evaluate(t, url, `"path": "[*]"`, &pluginv1.EvaluateRequest{Query: q}); !strings.HasPrefix(got, want) {
			t.Errorf("%v: got %s, want %s", q, got, want)
		}
	}
}

func TestPlaceholders(t *testing.T) {
	const query = `a="v\2 & {{to}}" + {b:c}` // as expanded by the host
	url := serve(t, func(w http.ResponseWriter, r *http.Request) {
		var body struct{ Q string }
		text, _ := io.ReadAll(r.Body)
		if err := json.Unmarshal(text, &body); err != nil || body.Q != query || r.URL.Query().Get("q") != query+" 1700000000123" {
			t.Errorf("%s with %s: %v", r.URL, text, err)
		}
		fmt.Fprint(w, "0")
	})
	req := &pluginv1.EvaluateRequest{Query: &donav1.AnalysisQuery{Query: query}, StepStartedAt: timestamppb.New(time.UnixMilli(1700000000123))}
	for _, c := range []struct{ url, body, want string }{
		{"{{query}} {{ from_ms }}", "{{query}}", "=0;"},
		{"{{ form_ms }}", "", "CONFIG unknown placeholder {{form_ms}}"},
		{"", "{{args.service-name}}", "CONFIG unknown placeholder {{args.service-name}}"},
	} {
		if got := evaluate(t, url+"?q="+c.url, `"path": "$", "body": "{\"q\": \"`+c.body+`\"}"`, req); !strings.HasPrefix(got, c.want) {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}
