//go:build linux

package e2e

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync/atomic"
	"testing"
)

// mustPrint runs a script and checks its exit code and output.
func (s *sandbox) mustPrint(code int, text, script string) {
	s.Helper()
	cmd := s.command(script)
	out, _ := cmd.CombinedOutput()
	if got := cmd.ProcessState.ExitCode(); got != code || !strings.Contains(string(out), text) {
		s.Errorf("%s: exit %d, want %d and %q:\n%s", script, got, code, text, out)
	}
}

func TestAccessGuide(t *testing.T) {
	s := newSandbox(t, "curl")
	page, err := os.ReadFile("../../../../docs/access.md")
	s.must(err)
	block := func(language string) string {
		_, rest, _ := strings.Cut(string(page), "```"+language+"\n")
		text, _, _ := strings.Cut(rest, "```")
		return text
	}
	s.write("roles.yaml", block("yaml"))
	s.run.Env = append(s.run.Env, "DONA_IDENTITY_ROLES_FILE=roles.yaml")
	s.startMTLSHost("dashboard")
	s.mustPrint(0, "viewer", "dona --identity id-dashboard whoami")
	guide := strings.NewReplacer("127.0.0.1:7602", "$DONA_HTTP_LISTEN", "prod/", "cluster/").Replace(block("sh"))
	s.mustPrint(0, `"flag":"new-ui"`, guide+"umask 077; echo $DONA_API_TOKEN >token")

	const ci = "dona --api-token-file token --ca-file $DONA_IDENTITY/bundle.pem --host $DONA_HTTP_LISTEN "
	s.mustPrint(1, "deployer's services", ci+"status other")
	s.mustPrint(1, "HTTPS listener", "dona --api-token-file token --ca-file $DONA_IDENTITY/bundle.pem services")
	s.mustPrint(1, "unknown authority", "dona --api-token-file token --host $DONA_HTTP_LISTEN services")
	s.mustPrint(3, "one API token", "DONA_API_TOKEN=wrong dona services")
	s.sh(ci+"artifact register checkout --version 1 --digest sha256:%064d; "+ci+"release create checkout --artifact 1 --variant v2", 0)
	for _, command := range []string{"release delete checkout/1", "artifact delete checkout:1", "service delete checkout --reason merged"} {
		s.mustPrint(0, "deleted", ci+command)
	}
	s.mustPrint(0, "no services", "dona service list")
	s.mustPrint(0, "service.delete", ci+"attest fetch checkout --out history; cat history/*.json")
	s.mustPrint(0, `"chain":"checkout"`, "dona store check --json")

	s.sh("%s", ci+"flag set checkout again --percent 1 --variant v2")
	cli := s.start("cli", "%s", ci+"status checkout --watch --json")
	curl := s.start("curl", `curl -sN --http1.1 --cacert $DONA_IDENTITY/bundle.pem -H "Authorization: Bearer $(cat token)" `+
		`--json '{"service":"checkout"}' https://$DONA_HTTP_LISTEN/dona.v1.ControlPlane/WatchStatus`)
	cli.expectOutput("again")
	curl.expectOutput("again")
	s.sh("sleep 31; dona flag set checkout later --percent 1 --variant v2") // past the listener's read and write timeouts
	curl.expectOutput("later")
	s.sh(`dona token revoke $(dona token list | awk '$2 == "ci" {print $1}')`)
	cli.expectExit(1)
	cli.expectOutput("revoked")
	curl.expectOutput(`{"error":{"code":"unauthenticated"`)
}

func TestDeployerCannotObtainHostSecrets(t *testing.T) {
	s := newSandbox(t, "curl")
	const secret = "only-the-host-knows-this"
	var leaks, probes, authenticated atomic.Int32
	own := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/probe" || strings.Contains(fmt.Sprint(r.URL, r.Header), secret) {
			leaks.Add(1)
		}
		probes.Add(1)
	}))
	defer own.Close()
	// The configured backend is careless: it redirects, and it echoes the credential.
	backend := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		credential := r.Header.Get("Authorization")
		if credential == "Bearer "+secret {
			authenticated.Add(1)
		}
		if strings.Contains(r.URL.Path, "redirect") {
			http.Redirect(w, r, own.URL, http.StatusTemporaryRedirect)
			return
		}
		fmt.Fprintf(w, `{"status":"success","data":{"resultType":"vector","result":[{"metric":{"echo":%q},"value":[1,"9"]}]}}`, credential)
	}))
	defer backend.Close()
	s.sh("dona-host init cluster")
	s.write("host.yaml", fmt.Sprintf(`data_dir: cluster/data
plugins:
  probe:
    http: {env: {PROBE_ALLOW: loopback}, secrets: {KEY: {env: KEY}}}
  analysis:
    prometheus: {%[1]s}
    http-json: {%[1]s}
    webhook: {%[1]s, env: {WEBHOOK_HOSTS: 127.0.0.1, WEBHOOK_KEY: {env: KEY}}}
`, `servers: [{url: "`+backend.URL+`/team", bearer_token: {env: KEY}}]`))
	s.run.Env = append(s.run.Env, "DONA_IDENTITY=cluster/admin/operator", "KEY="+secret, "DONA_CHECK_INTERVAL=200ms")
	s.startHost("--config host.yaml")
	s.enrol("web")
	for _, variant := range []string{"v1", "v2"} {
		s.start(variant, "dona --identity id-web register web --id %[1]s --variant %[1]s --address %s", variant, own.Listener.Addr())
	}
	s.expectEndpoints(2, 0)
	s.sh("dona token create ci --role deployer --service web >token")
	s.run.Env = append(s.run.Env, "DONA_API_TOKEN="+strings.TrimSpace(s.read("token")), "DONA_CA_FILE=id-web/bundle.pem", "DONA_HOST="+s.sh("echo -n $DONA_HTTP_LISTEN"))
	rollout := func(want, queries string) {
		t.Helper()
		s.write("request", `{"service":"web","canary_variant":"v2","stable_variant":"v1","steps":[50,100],"step_seconds":600,"supersede":true,"analysis":[{"name":"q","max_value":1,`+
			strings.NewReplacer("OWN", own.URL, "BACKEND", backend.URL).Replace(queries)+"}]}")
		s.mustPrint(0, want, `curl -sS --cacert $DONA_CA_FILE -H "Authorization: Bearer $DONA_API_TOKEN" --json @request https://$DONA_HOST/dona.v1.ControlPlane/StartRollout | tee -a seen`)
	}
	rollout("permission_denied", `"query":"up","prometheus_url":"OWN/team"`)
	rollout("permission_denied", `"query":"up","prometheus_url":"BACKEND/team/../other"`)
	rollout("permission_denied", `"provider":"webhook","config":{"url":"OWN"}`)
	rollout("permission_denied", `"provider":"webhook","config":{"url":"BACKEND/team","headers":{"Echo":"WEBHOOK_KEY"}}`)
	rollout("invalid_argument", `"provider":"webhook","config":{"url":"BACKEND/team","URL":"OWN","Headers":{"Echo":"WEBHOOK_KEY"}}`)
	rollout("invalid_argument", `"provider":"http-json","config":{"url":"OWN","path":"$.a"}`)
	s.mustPrint(1, "admin role", `dona policy set web --probe http --probe-config '{"path":"secret:KEY"}'`)
	s.sh(`dona policy set web --probe http --probe-config '{"path":"/probe?$KEY"}'`)
	s.until("the probe runs", func() bool { return probes.Load() > 0 })

	seen := func(text string) func() bool {
		return func() bool { return strings.Contains(s.sh("dona status web --json | tee -a seen"), text) }
	}
	rollout("{}", `"query":"up","prometheus_url":"BACKEND/team/redirect"`)
	s.until("the redirect is rejected", seen("redirect outside"))
	rollout("{}", `"query":"up","prometheus_url":"BACKEND/team"`)
	s.until("the query rolls the canary back", seen("ROLLED_BACK"))
	all := s.sh("dona attest fetch web --evidence --out report; find report seen -type f -exec cat {} +")
	if strings.Contains(all, secret) || !strings.Contains(all, `"echo"`) || leaks.Load() > 0 || authenticated.Load() < 2 {
		t.Errorf("%d leaked and %d authenticated requests; the deployer saw:\n%s", leaks.Load(), authenticated.Load(), all)
	}
}
