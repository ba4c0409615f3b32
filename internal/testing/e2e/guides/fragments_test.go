//go:build linux

package guides

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/dodona-project/dodona/host/pool/proxylist"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const analysesPage = "docs/plugins/analyses.md"

// A fragment is a code block of the manual that is a file, or a part of one.
type fragment struct {
	page, heading  string // the heading is that of the second level
	language, text string
}

type fragmentKind struct {
	start string // a pattern for the block's language, a space and its text
	check func(*sandbox, fragment)
}

// The first match applies. A kind without a check names the test that has one.
var fragmentKinds = []fragmentKind{
	{`yaml (services:|proxy:|plugins:\n  initContainers:)`, nil}, // TestChartAcceptsTheManualsValues
	{`yaml (apiVersion|serviceAccountName):`, nil},               // cmd/dona-kube/internal/e2e
	{`yaml (name: Compare|on:)`, nil},                            // the tests of dona compare and dona ship in CI
	{`json \[.*\n.*\n +"numerator"`, nil},                        // host/wiring/pluginadmin/recipes
	{`json \{\n  "version"`, nil},                                // builtin/analysis/webhook
	{`ini \[Service\]`, nil},                                     // TestWebsiteWithoutSetup

	{`yaml (service|regions):`, partOf("", "", "dona validate -f")},
	{`yaml rollout:`, partOf("service: web", "", "dona validate -f")},
	{`yaml (steps|accept):`, partOf("service: web\nrollout:", "  ", "dona validate -f")},
	{`yaml     - name:`, partOf("service: web\nrollout:\n  analysis:", "", "dona validate -f")},
	{`yaml cluster: \{`, partOf("", "", "dona pool config check")},
	{`yaml source:`, partOf("cluster: {id: default}\nupstreams:\n- name: acme\n  protocol: http", "  ", "dona pool config check")},
	{`yaml plugins:`, hostFile("--config")},
	{`yaml (cluster|receivers):`, hostFile("--notifications-file")},
	{`yaml identities:`, hostFile("--identity-roles-file")},
	{`yaml accounts:`, (*sandbox).checkAccounts},
	{`yaml (initContainers|restartPolicy):`, (*sandbox).checkSidecar},

	{`json \{"(send|send_hex|tiers)"`, (*sandbox).checkPluginConfig},
	{`json \{"algorithm"`, func(s *sandbox, f fragment) { s.Must(protojson.Unmarshal([]byte(f.text), new(donav1.Plan))) }},
	{`json \[.*"provider": "webhook"`, func(s *sandbox, f fragment) { s.tryChecks(f.text, webhookResponse(s), "31 of 100 carts") }},
	{`json \[.*"provider": "sequential"`, func(s *sandbox, f fragment) { s.tryChecks(f.text, "", "no checks besides the gate") }},
	{`json \{"version"`, func(s *sandbox, f fragment) {
		s.tryChecks(`[{"name": "carts", "provider": "webhook", "max_value": 1, "config": {"url": "https://example.org"}}]`, f.text, "31 of 100 carts")
	}},
	{`json \{"series"`, func(s *sandbox, f fragment) {
		s.tryChecks(httpJSONCheck(`"path": "$.series[*].points[*][1]", "reduce": "last"`), f.text, "0.7")
	}},
	{`json "require"`, func(s *sandbox, f fragment) {
		s.tryChecks(httpJSONCheck(`"path": "n", `+f.text), `{"n": 0.25, "timed_out": false, "_shards": {"failed": 0}, "state": "cached"}`, "0.25")
	}},

	{`ini [A-Z_]+=`, (*sandbox).checkHostEnvironment},
	{`text --san `, func(s *sandbox, f fragment) { s.Sh("dona-host init prod %s", f.text) }},
	{`text example\.com `, (*sandbox).checkSites},
	{`text (192\.0\.2\.10|proxy\.example):8080`, (*sandbox).checkProxyList},
}

// TestManualFragments gives each file in the manual to the program that reads it. A block of YAML,
// JSON or INI must be of a known kind. Most blocks of text are output, which the pages' tests compare.
func TestManualFragments(t *testing.T) {
	used := make([]bool, len(fragmentKinds))
	for _, f := range newSandbox(t).fragments() {
		i := slices.IndexFunc(fragmentKinds, func(k fragmentKind) bool {
			return regexp.MustCompile("^" + k.start).MatchString(f.language + " " + f.text)
		})
		if i < 0 {
			if f.language != "text" {
				t.Errorf("%s: no test reads this block; add its kind to fragmentKinds:\n%s", f.page, f.text)
			}
			continue
		}
		used[i] = true
		if check := fragmentKinds[i].check; check != nil {
			t.Run(f.page+"/"+f.heading, func(t *testing.T) { check(newSandbox(t), f) })
		}
	}
	if i := slices.Index(used, false); i >= 0 {
		t.Errorf("the manual has no block that starts with %s", fragmentKinds[i].start)
	}
}

// fragments leaves out the reference, the contributors' pages, and the recipes, which all run in
// host/wiring/pluginadmin/recipes.
func (s *sandbox) fragments() (all []fragment) {
	pages := []string{"PLUGINS.md", "docs/install.md"}
	for _, subject := range strings.Fields("services releases pools plugins deploy operations") {
		paths, err := filepath.Glob(s.Checkout("docs/"+subject) + "/*.md")
		s.Must(err)
		for _, path := range paths {
			pages = append(pages, "docs/"+subject+"/"+filepath.Base(path))
		}
	}
	block := regexp.MustCompile("(?ms)^```(yaml|json|ini|text)\n(.*?)^```")
	for _, page := range pages {
		for section := range strings.SplitSeq(s.Page(page), "\n## ") {
			heading, _, _ := strings.Cut(section, "\n")
			if page == analysesPage && heading == "Recipes" {
				continue
			}
			for _, m := range block.FindAllStringSubmatch(section, -1) {
				all = append(all, fragment{page, heading, m[1], m[2]})
			}
		}
	}
	return all
}

// partOf indents a fragment under the start of its file, which a command must accept.
func partOf(start, indent, command string) func(*sandbox, fragment) {
	return func(s *sandbox, f fragment) {
		s.Write("file.yaml", start+strings.ReplaceAll("\n"+f.text, "\n", "\n"+indent))
		s.Sh("%s file.yaml", command)
	}
}

// hostFile starts a host with a fragment, and with the secrets and keys that it names.
func hostFile(flag string) func(*sandbox, fragment) {
	return func(s *sandbox, f fragment) {
		s.Sh("dona-host init other; dona plugin cluster keygen signing.key")
		secret := func(name string) string {
			if strings.HasSuffix(strings.ToLower(name), "url") {
				return "http://" + s.Address()
			}
			return strings.Repeat("a2V5", 8) // also a valid signing key
		}
		for _, m := range regexp.MustCompile(`\{file: ([^}]+)\}`).FindAllStringSubmatch(f.text, -1) {
			s.Sh("install -D -m 600 /dev/stdin %s <<<%s", m[1], secret(m[1]))
		}
		for _, m := range regexp.MustCompile(`\{env: (\w+)\}`).FindAllStringSubmatch(f.text, -1) {
			s.Export(m[1] + "=" + secret(m[1]))
		}
		local := strings.NewReplacer("/etc/dona/", "", "mimir-ca.pem", "other/admin/operator/bundle.pem", "my-check", "webhook", "pg-primary", "exec")
		s.Write("file.yaml", local.Replace(f.text))
		s.StartHost("--dev " + flag + " file.yaml")
	}
}

// The host calls the API server only to review a token.
func (s *sandbox) checkAccounts(f fragment) {
	s.Sh("dona-host init other; cp other/admin/operator/bundle.pem ca.crt; echo unused >token")
	s.Export("KUBERNETES_SERVICE_HOST=127.0.0.1", "KUBERNETES_SERVICE_PORT="+s.Port(), "DONA_KUBERNETES_CREDENTIALS_DIR="+s.Path(),
		"DONA_KUBERNETES_ACCOUNTS_FILE="+s.Write("accounts.yaml", f.text))
	s.StartMTLSHost()
}

// checkSidecar runs the command of a pod's second container, with local addresses and a bootstrap token.
func (s *sandbox) checkSidecar(f fragment) {
	var pod struct {
		InitContainers []struct{ Command []string } `yaml:"initContainers"`
	}
	s.Must(yaml.Unmarshal([]byte(f.text), &pod))
	s.StartMTLSHost()
	s.Sh("dona share set db --consumer pay")
	s.Sh("umask 077; dona svid token create --service pay >token; cp $DONA_IDENTITY/bundle.pem .")
	local := strings.NewReplacer(
		"$(POD_IP):8443", s.Address(), "127.0.0.1:8080", systest.Serve(s, func(http.ResponseWriter, *http.Request) {}), "8001", s.Port(), ":9901", s.Address(),
		"dodona.dodona.svc:7600", "$DONA_HOST", "dodona.dodona.svc:7601", "$DONA_BOOTSTRAP", "/etc/dodona/", "", "/run/dodona/", "")
	command := pod.InitContainers[0].Command
	sidecar := s.Background("sidecar", "%s", local.Replace(strings.Join(command, " ")))
	if command[1] == "register" {
		sidecar.WaitForOutput("endpoint registered")
		return
	}
	s.Enroll("db")
	s.Background("db", "dona register db --variant v1 --tcp --identity id-db --address %s", systest.Serve(s, http.NotFound))
	sidecar.WaitForOutput("ready")
}

// checkPluginConfig configures the probe or the strategy that the fragment's heading names.
func (s *sandbox) checkPluginConfig(f fragment) {
	kind := map[string]string{"probes.md": "probe", "strategies.md": "strategy"}[filepath.Base(f.page)]
	s.Write("dona.yaml", "plugins: {probe: {tcp: {secrets: {redis: a-password}}}}")
	s.StartHost("--dev --config dona.yaml")
	s.Sh("dona policy set web --%[1]s %[2]s --%[1]s-config @%[3]s", kind, f.heading, s.Write("config.json", f.text))
}

func httpJSONCheck(config string) string {
	return `[{"name": "a", "provider": "http-json", "max_value": 1, "config": {"url": "https://example.org", ` + config + `}}]`
}

func webhookResponse(s *sandbox) string {
	return s.BlocksUnder(analysesPage, "webhook", "json")[2]
}

// tryChecks evaluates an analysis file, whose URLs lead to a local server with the given response.
func (s *sandbox) tryChecks(checks, response, want string) {
	server := "http://" + systest.Serve(s, func(w http.ResponseWriter, r *http.Request) {
		var request struct {
			Rollout string
			Step    struct{ Index int }
		}
		_ = json.NewDecoder(r.Body).Decode(&request) // only a webhook's request has a body
		_, _ = io.WriteString(w, strings.Replace(response, `"r1", "step": 2`, fmt.Sprintf(`%q, "step": %d`, request.Rollout, request.Step.Index), 1))
	})
	s.Write("dona.yaml", fmt.Sprintf("plugins: {analysis: {webhook: {servers: [{url: %[1]q}]}, http-json: {servers: [{url: %[1]q}]}}}", server))
	s.Write("checks.json", regexp.MustCompile(`https?://[^/"]+`).ReplaceAllString(checks, server))
	s.StartHost("--dev --config dona.yaml")
	s.Background("v1", "dona register web --variant v1 --address %s", strings.TrimPrefix(server, "http://")).WaitForOutput("endpoint registered")
	command := "dona rollout start web --canary v2 --stable v1 --analysis-file checks.json --dry-run --timeout 1m"
	if strings.Contains(checks, `"webhook"`) { // a dry run calls it only by name
		command += " --run carts"
	}
	s.MustPrint(0, want, command)
}

// checkHostEnvironment requires that a script gets the variables, and those that are derived from them.
func (s *sandbox) checkHostEnvironment(f fragment) {
	s.Sh("dona-host init other; cp other/admin/operator/bundle.pem company-ca.pem")
	s.Export(strings.Fields(strings.NewReplacer("/etc/dona", s.Path(), "proxy.example.com:3128", s.Address()).Replace(f.text))...)
	s.Write("a.sh", "#!/bin/sh\ntest -s \"$REQUESTS_CA_BUNDLE\" -a -n \"$HTTPS_PROXY\" -a -n \"$NODE_USE_ENV_PROXY\" || exit 2\n")
	s.Export("DONA_PLUGIN_DIR=" + s.Path("plugins"))
	s.Sh("dona plugin install --exec a a.sh")
	s.StartHost("--dev")
	s.Background("v1", "dona register web --variant v1 --address %s", systest.Serve(s, http.NotFound)).WaitForOutput("endpoint registered")
	s.MustPrint(0, "PASS", "echo '{service: web, rollout: {analysis: [{name: a, provider: exec}]}}' | dona apply -f - --dry-run --run a")
}

func (s *sandbox) checkSites(f fragment) {
	systest.Tool(s, "curl")
	s.StartHost("--dev")
	front := s.Address()
	s.Background("proxy", "dona proxy --listen %s --service web --sites %s", front, s.Write("sites", f.text))
	for _, site := range [][2]string{{"web", "example.com"}, {"blog", "blog.example.com"}} {
		app := systest.Serve(s, func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "from "+site[0]) })
		s.Background(site[0], "dona register %s --variant v1 --address %s", site[0], app)
		s.AwaitOutput("curl -s -H 'Host: "+site[1]+"' "+front, "from "+site[0])
	}
	s.MustPrint(0, " 404 ", "curl -si -H 'Host: old.example.com' "+front)
}

func (s *sandbox) checkProxyList(f fragment) {
	entries, rejected := proxylist.Parse(f.text, proxylist.Options{Inline: true})
	if len(rejected) > 0 || len(entries) < strings.Count(f.text, "\n") {
		s.Errorf("the list has %d proxies; rejected: %v", len(entries), rejected)
	}
}
