//go:build linux

package api

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

func TestAccessGuide(t *testing.T) {
	s := newSandbox(t, "curl")
	s.Write("roles.yaml", s.CodeBlock("docs/operations/security.md", "yaml"))
	s.Export("DONA_IDENTITY_ROLES_FILE=roles.yaml")
	s.StartMTLSHost("dashboard")
	s.MustPrint(0, "viewer", "dona --identity id-dashboard whoami")
	guide := strings.NewReplacer("127.0.0.1:7602", "$DONA_HTTP_LISTEN", "prod/", "cluster/").Replace(s.CodeBlock("docs/operations/security.md", "sh"))
	s.MustPrint(0, `"flag":"new-ui"`, guide+"umask 077; echo $DONA_API_TOKEN >token")

	const ci = "dona --api-token-file token --ca-file $DONA_IDENTITY/bundle.pem --host $DONA_HTTP_LISTEN "
	s.MustPrint(1, "deployer's services", ci+"status other")
	s.MustPrint(1, "HTTPS listener", "dona --api-token-file token --ca-file $DONA_IDENTITY/bundle.pem services")
	s.MustPrint(1, "unknown authority", "dona --api-token-file token --host $DONA_HTTP_LISTEN services")
	s.MustPrint(3, "one API token", "DONA_API_TOKEN=wrong dona services")
	s.Sh(ci+"artifact register checkout --version 1 --digest sha256:%064d; "+ci+"release create checkout --artifact 1 --variant v2", 0)
	for _, command := range []string{"release delete checkout/1", "artifact delete checkout:1", "service delete checkout --reason merged"} {
		s.MustPrint(0, "deleted", ci+command)
	}
	s.MustPrint(0, "no services", "dona service list")
	s.MustPrint(0, "service.delete", ci+"attest fetch checkout --out history; cat history/*.json")
	s.MustPrint(0, `"chain":"checkout"`, "dona store check --json")

	s.Sh("%s", ci+"flag set checkout again --percent 1 --variant v2")
	cli := s.Background("cli", "%s", ci+"status checkout --watch --json")
	curl := s.Background("curl", `curl -sN --http1.1 --cacert $DONA_IDENTITY/bundle.pem -H "Authorization: Bearer $(cat token)" `+
		`--json '{"service":"checkout"}' https://$DONA_HTTP_LISTEN/dona.v1.ControlPlane/WatchStatus`)
	cli.WaitForOutput("again")
	curl.WaitForOutput("again")
	s.Sh("sleep 31; dona flag set checkout later --percent 1 --variant v2") // past the listener's read and write timeouts
	curl.WaitForOutput("later")
	s.Sh(`dona token revoke $(dona token list | awk '$2 == "ci" {print $1}')`)
	cli.ExpectExit(1)
	cli.WaitForOutput("revoked")
	curl.WaitForOutput(`{"error":{"code":"unauthenticated"`)
}

func TestDeployerCannotObtainHostSecrets(t *testing.T) {
	s := newSandbox(t, "curl")
	const secret = "only-the-host-knows-this"
	var leaks, probes, authenticated atomic.Int32
	own := systest.Serve(t, func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/probe" || strings.Contains(fmt.Sprint(r.URL, r.Header), secret) {
			leaks.Add(1)
		}
		probes.Add(1)
	})
	// The configured backend is careless: it redirects, and it echoes the credential.
	backend := "http://" + systest.Serve(t, func(w http.ResponseWriter, r *http.Request) {
		credential := r.Header.Get("Authorization")
		if credential == "Bearer "+secret {
			authenticated.Add(1)
		}
		if strings.Contains(r.URL.Path, "redirect") {
			http.Redirect(w, r, "http://"+own, http.StatusTemporaryRedirect)
			return
		}
		fmt.Fprintf(w, `{"status":"success","data":{"resultType":"vector","result":[{"metric":{"echo":%q},"value":[1,"9"]}]}}`, credential)
	})
	s.Sh("dona-host init cluster")
	s.Write("host.yaml", fmt.Sprintf(`data_dir: cluster/data
plugins:
  probe:
    http: {env: {PROBE_ALLOW: loopback}, secrets: {KEY: {env: KEY}}}
  analysis:
    prometheus: {%[1]s}
    http-json: {%[1]s}
    webhook: {%[1]s, env: {WEBHOOK_KEY: {env: KEY}}}
`, `servers: [{url: "`+backend+`/team", bearer_token: {env: KEY}}]`))
	s.Export("DONA_IDENTITY=cluster/admin/operator", "KEY="+secret, "DONA_CHECK_INTERVAL=200ms")
	s.StartHost("--config host.yaml")
	s.Enroll("web")
	s.RegisterWeb("v1", own)
	s.RegisterWeb("v2", own)
	s.ExpectEndpoints(2, 0)
	s.Sh("dona token create ci --role deployer --service web >token")
	s.Export("DONA_API_TOKEN="+strings.TrimSpace(s.Read("token")), "DONA_CA_FILE=id-web/bundle.pem", "DONA_HOST="+s.Sh("echo -n $DONA_HTTP_LISTEN"))
	rollout := func(want, queries string) {
		t.Helper()
		s.Write("request", `{"service":"web","canary_variant":"v2","stable_variant":"v1","steps":[50,100],"step_seconds":600,"supersede":true,"analysis":[{"name":"q","max_value":1,`+
			strings.NewReplacer("OWN", "http://"+own, "BACKEND", backend).Replace(queries)+"}]}")
		s.MustPrint(0, want, `curl -sS --cacert $DONA_CA_FILE -H "Authorization: Bearer $DONA_API_TOKEN" --json @request https://$DONA_HOST/dona.v1.ControlPlane/StartRollout | tee -a seen`)
	}
	rollout("permission_denied", `"query":"up","prometheus_url":"OWN/team"`)
	rollout("permission_denied", `"query":"up","prometheus_url":"BACKEND/team/../other"`)
	rollout("permission_denied", `"provider":"webhook","config":{"url":"OWN"}`)
	rollout("permission_denied", `"provider":"webhook","config":{"url":"BACKEND/team","headers":{"Echo":"WEBHOOK_KEY"}}`)
	rollout("invalid_argument", `"provider":"webhook","config":{"url":"BACKEND/team","URL":"OWN","Headers":{"Echo":"WEBHOOK_KEY"}}`)
	rollout("invalid_argument", `"provider":"http-json","config":{"url":"OWN","path":"$.a"}`)
	s.MustPrint(1, "admin role", `dona policy set web --probe http --probe-config '{"path":"secret:KEY"}'`)
	s.Sh(`dona policy set web --probe http --probe-config '{"path":"/probe?$KEY"}'`)
	systest.Until(s, "a probe", func() bool { return probes.Load() > 0 })

	const status = "dona status web --json | tee -a seen"
	rollout("{}", `"query":"up","prometheus_url":"BACKEND/team/redirect"`)
	s.UntilPrinted("redirect outside", status)
	rollout("{}", `"query":"up","prometheus_url":"BACKEND/team"`)
	s.UntilPrinted("ROLLED_BACK", status)
	all := s.Sh("dona attest fetch web --evidence --out report; find report seen -type f -exec cat {} +")
	if strings.Contains(all, secret) || !strings.Contains(all, `"echo"`) || leaks.Load() > 0 || authenticated.Load() < 2 {
		t.Errorf("%d leaked and %d authenticated requests; the deployer saw:\n%s", leaks.Load(), authenticated.Load(), all)
	}
}
