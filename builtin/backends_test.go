package builtin_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/dodona-project/dodona/builtin"
	"github.com/dodona-project/dodona/internal/spec/backend"
	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/analysis"
	"github.com/dodona-project/dodona/plugins/external"
	"github.com/dodona-project/dodona/plugins/probe"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

type object = map[string]any

// expectMeasurement matches "VERDICT VALUE DETAIL", or the error.
func expectMeasurement(t *testing.T, h *plugins.Host, provider, canary string, q *donav1.AnalysisQuery, want string) analysis.Measurement {
	t.Helper()
	await(t, h, plugins.KindAnalysis, provider)
	if q.TimeoutMs == 0 {
		q.TimeoutMs = 60_000
	}
	m, err := analysis.New(h).Evaluate(t.Context(), provider, &pluginv1.EvaluateRequest{Query: q, CanaryVariant: canary})
	if got := fmt.Sprintln(m.Verdict, m.Value, m.Detail, err); !strings.Contains(got, want) {
		t.Errorf("%v: got %.300q, want %q", q, got, want)
	}
	return m
}

// expectCheck matches "RESULT DETAIL".
func expectCheck(t *testing.T, h *plugins.Host, name, address string, c object, want string) {
	t.Helper()
	await(t, h, plugins.KindProbe, name)
	o, _ := probe.New(h).Check(t.Context(), name, config(t, c), &pluginv1.CheckRequest{
		EndpointAddress: address, Level: controlplanev1.CheckLevel_CHECK_LEVEL_BASIC, Timeout: durationpb.New(time.Minute),
	})
	if got := fmt.Sprintln(o.Result, o.Detail); !strings.Contains(got, want) {
		t.Errorf("%v: got %q, want %q", c, got, want)
	}
}

func TestCredentialsGoOnlyToConfiguredServers(t *testing.T) {
	const token = "token-0123456789"
	other := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization")+r.Header.Get("X-Scope-OrgID") != "" {
			t.Errorf("credentials were sent to %s%s", r.Host, r.URL)
		}
		w.WriteHeader(http.StatusUnauthorized)
	}))
	defer other.Close()
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case !strings.HasPrefix(r.URL.Path, "/team/") || strings.Contains(r.URL.Path, ".."):
			other.Config.Handler.ServeHTTP(w, r)
		case r.Header.Get("Authorization") != "Bearer "+token || r.Header.Get("X-Scope-OrgID") != "shop":
			t.Errorf("headers: %v", r.Header)
		case r.URL.Path == "/team/redirect":
			http.Redirect(w, r, r.FormValue("to"), http.StatusFound)
		case r.URL.Path == "/team/busy":
			w.Header().Set("Retry-After", "17")
			http.Error(w, token, http.StatusTooManyRequests)
		default: // the request supplies the response
			body, _ := io.ReadAll(r.Body)
			fmt.Fprint(w, r.FormValue("query"), string(body))
		}
	}))
	defer api.Close()
	servers, _ := json.Marshal([]backend.Server{{URL: api.URL + "/team", BearerToken: token, Headers: map[string]string{"X-Scope-OrgID": "shop"}}})
	settings := plugins.PluginConfig{HostEnv: map[string]string{backend.Env: string(servers)}}
	h := startHostWith(t, plugins.Options{Plugins: map[plugins.ID]plugins.PluginConfig{
		{Kind: plugins.KindAnalysis, Name: "http-json"}: settings, {Kind: plugins.KindAnalysis, Name: "prometheus"}: settings,
	}})
	read := func(url, body, path, want string) analysis.Measurement {
		t.Helper()
		return expectMeasurement(t, h, "http-json", `v"2`, &donav1.AnalysisQuery{
			MaxValue: 1, Query: `{"a b": "0.25", "rows": [[1, 0.5], [2, 3]], "none": null, "text": "1 & 2"}`, Config: config(t, object{"url": url, "body": body, "path": path}),
		}, want)
	}
	for path, want := range map[string]string{
		"$['a b']": "PASS 0.25", "rows[0][1]": "PASS 0.5", "$.rows[-1][1]": "BREACH 3", "rows[2]": "MISSING 0 no data",
		"none": "MISSING 0 no data", "text": "not a number", "rows": "not a number", "rows[*][1]": "BREACH 3", "rows[?]": "path: expected",
	} {
		read(api.URL+"/team/q?query={{ query }}", "", path, want)
	}
	read(api.URL+"/team/q", `{"{{canary}}": 1, "to": {{to}}}`, `['v"2']`, "PASS 1")
	read(api.URL+"/team/{{typo}}", "", "$", "unknown placeholder")
	if m := read(api.URL+"/team/busy", "", "$", "returned 429"); !m.Failed || m.Invalid || m.RetryAfter != 17*time.Second || string(m.Evidence) != "***\n" {
		t.Errorf("%+v", m)
	}
	for _, url := range []string{other.URL + "/team", api.URL, api.URL + "/teammate", api.URL + "/team/../x", api.URL + "/team/%2e%2e/x"} {
		read(url, "", "$", "is not below")
		read(api.URL+"/team/redirect?to="+url, "", "$", "redirect outside")
		if m := expectMeasurement(t, h, "prometheus", "", &donav1.AnalysisQuery{PrometheusUrl: url}, "returned 401"); !m.Invalid {
			t.Errorf("401 would pass a preflight: %+v", m)
		}
	}

	vector := func(values ...string) string {
		for i, v := range values {
			values[i] = fmt.Sprintf(`{"metric":{"pod":"%d"},"value":[1,%q]}`, i, v)
		}
		return `{"status":"success","data":{"resultType":"vector","result":[` + strings.Join(values, ",") + `]}}`
	}
	partial, all := `{"isPartial":true,`+vector("0")[1:], object{"all_series": true}
	for _, c := range []struct {
		response string
		config   object
		want     string
	}{
		{vector("2", "3"), nil, "BREACH 3"}, {vector("2", "NaN"), nil, "BREACH 2"}, {vector("0", "3"), nil, "MISSING 0 ambiguous 2"},
		{vector("0", "3"), all, `BREACH 3 1 of 2 series are out of bounds; the worst is 3 in {pod="1"}`},
		{vector("0.5", "0"), all, "PASS 0.5"}, {vector("0", "NaN"), all, "MISSING 0 nan"},
		{"", object{"all_series": true, "numerator": vector("5"), "denominator": vector("10", "2")}, "PASS 0.5"},
		{"", object{"all_series": true, "numerator": vector("5", "4"), "denominator": vector("10", "2")}, "BREACH 2"},
		{partial, nil, "MISSING 0 partial"}, {partial, object{"allow_partial": true}, "PASS 0"},
		{"", object{"numerator": partial, "denominator": vector("1")}, "MISSING 0 numerator: partial"},
	} {
		expectMeasurement(t, h, "prometheus", "", &donav1.AnalysisQuery{PrometheusUrl: api.URL + "/team", Query: c.response, MaxValue: 1, Config: config(t, c.config)}, c.want)
	}
	ratio := config(t, object{"numerator": vector("{{canary}}"), "denominator": vector("{{canary}}0")})
	expectMeasurement(t, h, "prometheus", "7", &donav1.AnalysisQuery{PrometheusUrl: api.URL + "/team", MaxValue: 1, Config: ratio}, "PASS 0.1")
	expectMeasurement(t, h, "prometheus", "", &donav1.AnalysisQuery{PrometheusUrl: api.URL + "/team", Config: config(t, object{"server": "b"})}, `no server named "b"`)
	expectMeasurement(t, h, "prometheus", "", &donav1.AnalysisQuery{PrometheusUrl: api.URL + "/team", Query: vector("+Inf"), NoMaxValue: true, HasMinValue: true}, "MISSING")
}

func TestHTTPProbeAcceptsAnExpectedRedirect(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if to := r.FormValue("to"); to != "" {
			http.Redirect(w, r, to, http.StatusMovedPermanently)
		}
	}))
	defer server.Close()
	h, address := startHost(t), server.Listener.Addr().String()
	for _, to := range []string{"/", "https://" + address} {
		expectCheck(t, h, "http", address, object{"path": "/?to=" + to, "expect_status": []any{301}, "allow": []any{"loopback"}}, "SUCCESS")
	}
}

func commandDir(t *testing.T) *external.Dir {
	dir, err := external.Open(external.Options{Dir: t.TempDir()})
	if err == nil {
		err = os.Chmod(dir.Path(), 0o700)
	}
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

func installScript(t *testing.T, dir *external.Dir, script string, c external.Command) external.Command {
	t.Helper()
	file := filepath.Join(t.TempDir(), "check.sh")
	err := os.WriteFile(file, []byte("#!/bin/sh\n"+script+"\n"), 0o600)
	if err == nil {
		c, err = dir.InstallCommand(t.Context(), file, c)
	}
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestCommands(t *testing.T) {
	dir := commandDir(t)
	settings := plugins.PluginConfig{Restricted: true, Env: map[string]string{"KEY": "listed-secret", "OTHER": "unlisted-secret"}}
	h := startHostWith(t, plugins.Options{Catalog: dir, Plugins: map[plugins.ID]plugins.PluginConfig{
		{Kind: plugins.KindAnalysis, Name: "exec"}: settings, {Kind: plugins.KindProbe, Name: "exec"}: settings,
	}})
	target := httptest.NewServer(http.NotFoundHandler())
	defer target.Close()
	address, probing := target.Listener.Addr().String(), object{"command": "c", "allow": []any{"loopback"}}
	gate := func(canary, want string) {
		t.Helper()
		expectMeasurement(t, h, "exec", canary, &donav1.AnalysisQuery{Name: "c", NoMaxValue: true}, want)
	}
	for _, c := range []struct{ script, verdict, bounded, result string }{
		{"true", "PASS", "MISSING", "SUCCESS"},
		{"echo 0.5", "PASS", "PASS 0.5", "SUCCESS"},
		{"echo 'OK - slow |time=2.5s;;;0 size=1B'", "PASS 0 exit code 0: OK - slow <nil>", "BREACH 2.5", "SUCCESS"},
		{"echo 0; exit 1", "BREACH", "BREACH", "FAILURE"},
		{`printf 'bad \377\033'; head -c 300000 /dev/zero; exit 2`, "BREACH", "BREACH", "FAILURE"},
		{"echo 0; exit 3", "MISSING", "MISSING", "INCONCLUSIVE"},
		{"exit 7", "MISSING", "MISSING", "FAILURE"},
		{"no-such-program", "MISSING 0 exit code 127", "MISSING", "INCONCLUSIVE"},
	} {
		installScript(t, dir, c.script, external.Command{Name: "c"})
		gate("v2", c.verdict)
		expectMeasurement(t, h, "exec", "v2", &donav1.AnalysisQuery{Name: "c", MaxValue: 1}, c.bounded)
		expectCheck(t, h, "exec", address, probing, c.result)
	}
	expectCheck(t, h, "exec", address, object{"command": "c"}, builtin.ProbeAllow)
	expectCheck(t, h, "exec", address, object{"command": "/bin/true"}, "must be 1 to 63")
	expectCheck(t, h, "exec", address, object{"command": "c", "args": "x"}, "args")

	installScript(t, dir, "sleep 600 | cat", external.Command{Name: "c"})
	expectMeasurement(t, h, "exec", "v2", &donav1.AnalysisQuery{Name: "c", TimeoutMs: 100}, "MISSING 0 timeout")

	const show = `echo "$# $1 [$KEY] [$OTHER]"`
	installScript(t, dir, show, external.Command{Name: "c", Args: []string{"$HOME *;{{canary}}"}, Env: []string{"KEY"}})
	gate("v2", "1 $HOME *;v2 [***] []")
	for _, canary := range []string{"--help", "a b", "$(true)", "a/b", "a@b"} {
		gate(canary, "cannot be passed to a command")
	}
	expectCheck(t, h, "exec", address, probing, "must be installed with --network")
	var installed external.Command
	for network, want := range map[string]string{"127.0.0.1/32": "SUCCESS exit code 0: 1 " + address, "127.0.0.2/32": "outside the networks"} {
		installed = installScript(t, dir, show, external.Command{Name: "c", Args: []string{"{{address}}"}, Env: []string{"KEY"}, Networks: []netip.Prefix{netip.MustParsePrefix(network)}})
		expectCheck(t, h, "exec", address, probing, want)
	}

	installScript(t, dir, show, external.Command{Name: "c"})
	program := filepath.Join(dir.Path(), "_commands", "c", strings.TrimPrefix(installed.Digest, "sha256:"))
	if os.Remove(program) != nil || os.WriteFile(program, []byte("#!/bin/sh\n"), 0o500) != nil {
		t.Fatal("cannot replace the program")
	}
	gate("v2", "MISSING 0 command c has the digest")
	if checked, _, err := dir.Verify(); err != nil || len(checked) != 1 || checked[0].Problem == "" {
		t.Errorf("verify: %+v, %v", checked, err)
	}
}
