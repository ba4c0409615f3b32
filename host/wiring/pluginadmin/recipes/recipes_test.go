// Package recipes tests the manual's recipes for metrics backends. It reads them from the
// page, loads them as a host does and evaluates them in the real plugin processes.
package recipes

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/dodona-project/dodona/builtin"
	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/host/internal/testwait"
	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/host/store/embedded"
	"github.com/dodona-project/dodona/host/wiring/hoststore"
	"github.com/dodona-project/dodona/host/wiring/pluginadmin"
	"github.com/dodona-project/dodona/internal/spec/placeholder"
	"github.com/dodona-project/dodona/internal/spec/querylint"
	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/analysis"
	"github.com/dodona-project/dodona/plugins/trial"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

func TestMain(m *testing.M) {
	builtin.Dispatch()
	os.Exit(m.Run())
}

var (
	recipeSection = regexp.MustCompile("(?s)\n### ([^\n]+)\n\n```yaml\n(.*?)```\n\n```json\n(.*?)```")
	origin        = regexp.MustCompile(`(url"?: "?)https?://[^/"\s]+`)
	secretFile    = regexp.MustCompile(`secrets/([\w.-]+)`)
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// readRecipes returns the server settings and the analysis file under each heading.
func readRecipes(t *testing.T) map[string][2]string {
	page, err := os.ReadFile("../../../../docs/plugins/analyses.md")
	must(t, err)
	_, section, _ := strings.Cut(string(page), "\n## Recipes\n")
	section, _, _ = strings.Cut(section, "\n## ")
	all := map[string][2]string{}
	for _, m := range recipeSection.FindAllStringSubmatch(section, -1) {
		all[m[1]] = [2]string{m[2], m[3]}
	}
	if headings := strings.Count(section, "\n### "); headings == 0 || headings != len(all) {
		t.Fatalf("found %d recipes under %d headings", len(all), headings)
	}
	return all
}

// secret is the content of a recipe's secret file, unless the test supplies one.
func secret(file string) string { return "content-of-" + file }

// load writes the settings under plugins.analysis and their secret files, and validates them.
func load(t *testing.T, settings string, files map[string]string) (*pluginadmin.Manager, error) {
	dir := t.TempDir()
	must(t, os.Mkdir(filepath.Join(dir, "secrets"), 0o700))
	for _, m := range secretFile.FindAllStringSubmatch(settings, -1) {
		content, ok := files[m[1]]
		if !ok {
			content = secret(m[1])
		}
		must(t, os.WriteFile(filepath.Join(dir, m[0]), []byte(content+"\n"), 0o600))
	}
	file := filepath.Join(dir, "dona.yaml")
	must(t, os.WriteFile(file, []byte("dev: true\nplugins:\n  analysis:"+strings.ReplaceAll("\n"+settings, "\n", "\n    ")), 0o600))
	c, err := config.Load(file, nil, nil)
	if err != nil {
		return nil, err
	}
	return pluginadmin.New(pluginadmin.Options{Config: c, Logger: hclog.NewNullLogger(), Registerer: prometheus.NewRegistry()})
}

// A recipe is a query and a running provider with its server.
type recipe struct {
	t        *testing.T
	query    *donav1.AnalysisQuery
	provider *analysis.Facade
	plugins  *plugins.Host
	presence *donav1.AnalysisQuery // the second check of a recipe that counts errors, or nil
}

// start runs a recipe with each of its URLs moved to a local server.
func start(t *testing.T, heading, server string, files map[string]string) recipe {
	text := readRecipes(t)[heading]
	return startChecks(t, text[0], text[1], server, files)
}

func startChecks(t *testing.T, settings, checks, server string, files map[string]string) recipe {
	var file donav1.StartRolloutRequest
	must(t, protojson.Unmarshal([]byte(`{"analysis":`+origin.ReplaceAllString(checks, "${1}"+server)+"}"), &file))
	m, err := load(t, origin.ReplaceAllString(settings, "${1}"+server), files)
	must(t, err)
	st, err := embedded.Open(filepath.Join(t.TempDir(), "data"), embedded.Options{})
	must(t, err)
	t.Cleanup(func() { _ = st.Close() })
	m.SetStore(&hoststore.Handle{Store: st, HostID: "test", Audit: audit.New("example.org")})
	must(t, m.Host.Start(t.Context()))
	t.Cleanup(func() { m.Host.Stop(context.Background()) })
	r := recipe{t, file.GetAnalysis()[0], analysis.New(m.Host), m.Host, nil}
	if len(file.Analysis) > 1 {
		r.presence = file.Analysis[1]
		r.presence.HasMinValue, r.presence.NoMaxValue = true, true // as the CLI reads min_value
	}
	if r.query.Provider == "" {
		r.query.Provider = "prometheus"
	}
	r.query.TimeoutMs = 60_000
	testwait.Eventually(t, func() error { return m.Await(t.Context(), "analysis", r.query.Provider) })
	must(t, errors.Join(rollout.CheckStart(r.rollout("v2")), trial.CheckReplayable(m.Host, r.query)))
	if r.query.DelaySeconds == 0 || !querylint.ReadsPeriod(r.query) {
		t.Error("the recipe does not cover the step")
	}
	return r
}

// request is the host's request five minutes into a step.
func (r recipe) request(canary string) *pluginv1.EvaluateRequest {
	req := &pluginv1.EvaluateRequest{
		Query: proto.CloneOf(r.query), Service: "shop", CanaryVariant: canary, StepStartedAt: timestamppb.New(time.Now().Add(-5 * time.Minute)),
	}
	var err error
	req.Query.Query, err = placeholder.Expand(r.query.Query, placeholder.Values(req, time.Now()), nil)
	must(r.t, err)
	return req
}

// check compares "VERDICT VALUE DETAIL" with a prefix, and looks for leaked secrets.
func (r recipe) check(canary, want string) error {
	m, err := r.provider.Evaluate(r.t.Context(), r.query.Provider, r.request(canary))
	got := strings.TrimPrefix(fmt.Sprintln(m.Verdict, m.Value, m.Detail), "VERDICT_")
	if err != nil || !strings.HasPrefix(got, want) || strings.Contains(got+string(m.Evidence), secret("")) {
		return fmt.Errorf("%s: got %q (error %s), want %q; evidence: %s", canary, got, fmt.Sprint(err), want, m.Evidence)
	}
	return nil
}

func (r recipe) expect(canary, want string) {
	r.t.Helper()
	if err := r.check(canary, want); err != nil {
		r.t.Error(err)
	}
}

func (r recipe) expectRejection(canary, want string) {
	r.t.Helper()
	if err := r.provider.Preflight(r.t.Context(), r.query.Provider, r.request(canary)); err == nil || !strings.Contains(err.Error(), want) {
		r.t.Errorf("preflight: got %v, want %q", err, want)
	}
}

func TestInvalidServers(t *testing.T) {
	const (
		url    = `url: "http://127.0.0.1:1"`
		sigv4  = `sigv4: {region: r, service: s, access_key: a, secret_key: {file: secrets/key}}`
		client = `client_id: a, client_secret: b, token_url: "http://127.0.0.1:1"`
	)
	for servers, want := range map[string]string{
		`{` + url + `}, {` + url + `}`:                                             "repeats the url",
		`{name: a, ` + url + `}, {name: a, ` + url + `}`:                           "repeats the name",
		`{name: "a b", ` + url + `}`:                                               "servers[0].name",
		`{` + url + `, sigv4: }`:                                                   "sigv4",
		`{` + url + `, sigv4: {region: r, service: s}}`:                            "access_key",
		`{` + url + `, ` + strings.Replace(sigv4, ": a", `: "a "`, 1) + `}`:        "must not contain spaces",
		`{` + url + `, bearer_token: t, ` + sigv4 + `}`:                            "set only one",
		`{` + url + `, oauth2: {` + client + `}, ` + sigv4 + `}`:                   "set only one",
		`{` + url + `, oauth2: {client_id: a}}`:                                    "set token_url",
		`{` + url + `, oauth2: {client_id: a, client_secret: b, token_url: here}}`: "token endpoint: url must be",
		`{` + url + `, oauth2: {service_account: {file: secrets/key}}}`:            "requires scopes",
		`{` + url + `, oauth2: {service_account: key.json, scopes: [s]}}`:          "must be {file: PATH}",
	} {
		if _, err := load(t, "prometheus: {servers: ["+servers+"]}", nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", servers, err, want)
		}
	}
	if _, err := load(t, "webhook: {servers: [{name: a, "+url+"}]}", nil); err == nil || !strings.Contains(err.Error(), "has a name") {
		t.Errorf("a named webhook server: %v", err)
	}
	_, err := load(t, "prometheus: {servers: [{name: a, "+url+"}, {name: b, "+url+"}, {"+url+"}]}", nil)
	must(t, err)
}
