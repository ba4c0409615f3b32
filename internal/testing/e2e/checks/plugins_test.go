//go:build linux

package checks

import (
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

// serveVariants registers v1, v2 and v3 of web and sends traffic through a proxy.
// Setting the result makes v1 respond with 500.
func (s *sandbox) serveVariants() *atomic.Bool {
	broken := new(atomic.Bool)
	for _, variant := range []string{"v1", "v2", "v3"} {
		s.RegisterWeb(variant, systest.Serve(s, func(w http.ResponseWriter, _ *http.Request) {
			if variant == "v1" && broken.Load() {
				w.WriteHeader(http.StatusInternalServerError)
			}
		}))
	}
	front := s.Address()
	s.Background("proxy", "dona proxy --identity id-web --service web --listen %s", front)
	go func() {
		for backoff.Sleep(s.Context(), 100*time.Millisecond) == nil {
			systest.Get("http://" + front)
		}
	}()
	return broken
}

const checkHTTP = "/usr/lib/nagios/plugins/check_http"

func TestCommandsGateRolloutsAndEjectEndpoints(t *testing.T) {
	s := newSandbox(t, checkHTTP)
	s.Export("DONA_CHECK_INTERVAL=1s")
	s.StartMTLSHost("web")
	s.Export("DONA_PLUGIN_DIR=cluster/plugins")
	broken := s.serveVariants()
	s.Write("smoke.sh", "#!/bin/sh\nif [ \"$DONA_CHECK_CANARY\" = v2 ]; then\n  echo checkout is broken; exit 2\nfi\necho fine\n")
	const rollout = "dona rollout start web --stable v1 --gate threshold --steps 100 --step 2s --min-requests 1 --provider smoke=exec --watch --canary "
	s.ExpectFailure(rollout+"v2", "command smoke is not installed")
	s.Sh("dona plugin install --exec smoke smoke.sh; dona plugin call analysis/exec --name smoke --canary v3")
	s.ExpectFailure(rollout+"v2", "exit code 2: checkout is broken")
	s.Sh(rollout + "v3")

	s.Sh("dona plugin install --exec web %s -- -I {{host}} -p {{port}} -u /healthz", checkHTTP)
	broken.Store(true)
	s.Sh(`dona policy set web --probe exec --probe-config '{"command":"web","allow":["loopback"]}'`)
	systest.Until(s, "check_http to eject v1 only", func() bool {
		right := 0
		for _, e := range s.WebStatus().GetChecks().GetEndpoints() {
			if e.Out == (e.Variant == "v1") && strings.Contains(e.Reason, map[bool]string{true: "HTTP CRITICAL", false: "HTTP OK"}[e.Out]) {
				right++
			}
		}
		return right == 3
	})
	s.Sh("dona plugin verify; dona plugin remove --exec smoke")
	s.ExpectFailure("dona plugin call analysis/exec --name smoke", "not installed")
}

func TestPrometheusWithTLSAndBasicAuth(t *testing.T) {
	s := newSandbox(t, "prometheus", "openssl", "curl")
	s.Sh("for n in server client; do openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=$n -addext subjectAltName=IP:127.0.0.1 -keyout $n.key -out $n.pem; done")
	s.Write("prometheus.yml", "")
	s.Write("web.yml", `tls_server_config: {cert_file: server.pem, key_file: server.key, client_auth_type: RequireAndVerifyClientCert, client_ca_file: client.pem}
basic_auth_users: {dona: "$2b$04$CoRrcMoAzRID2f5X2Mp1VOuSts6JcX/UVGlw8lVk2hqOZgMUtSDE6"}
`)
	address := s.Address()
	s.Background("prometheus", "prometheus --config.file prometheus.yml --web.config.file web.yml --storage.tsdb.path tsdb --web.listen-address %s", address)
	s.AwaitOutput("curl -fs --cacert server.pem --cert client.pem --key client.key -u dona:test-password https://"+address+"/-/ready", "Ready")
	s.StartMTLSHost("web")
	s.serveVariants()
	rollout := "dona rollout start web --stable v1 --gate threshold --steps 100 --step 2s --min-requests 1 --max q=1 --query-timeout q=1m --watch --prometheus https://" + address
	s.ExpectFailure(rollout+" --canary v2 --query q=0", "unknown authority")

	s.Write("cluster/password", "wrong-password\n")
	s.Write("cluster/dona.yaml", s.Read("cluster/dona.yaml")+`plugins:
  analysis:
    prometheus:
      restricted: true
      servers:
        - {url: "https://`+address+`", username: dona, password: {file: password}, ca_file: ../server.pem, cert_file: ../client.pem, key_file: ../client.key}
`)
	s.Sh("dona plugin reload prometheus")
	s.ExpectFailure(rollout+" --canary v2 --query q=0", "the server returned 401")
	s.Write("cluster/password", "test-password\n")
	s.Sh("dona plugin reload prometheus")
	s.ExpectFailure(rollout+" --canary v2 --query 'q=sum('", "parse error")
	s.ExpectFailure(rollout+` --canary v2 --query q=0 --provider-config 'q={"numerator":"sum(","denominator":"none_yet"}'`, "numerator: invalid query")
	if r := s.WebStatus().GetRollout(); r != nil {
		t.Fatalf("a rejected query started a rollout: %v", r)
	}
	s.ExpectFailure(rollout+` --canary v2 --query 'q=vector(2) or label_replace(vector(3), "pod", "b", "", "")'`, "2 of 2 series are out of bounds")
	s.Sh("%s --canary v3 --query 'q=vector(0.5)'", rollout)
	s.Sh("dona rollout start web --stable v3 --canary v1 --query q=up --max q=1 --prometheus http://%s", s.Address())
	s.AwaitOutput("dona rollout status web", "unreachable")
}

// metricsAPI requires a key, and echoes it as careless APIs do.
type metricsAPI struct {
	sync.Mutex
	key      string
	value    int
	hangs    int // number of further requests that get no response
	requests int
}

func (m *metricsAPI) with(f func()) {
	m.Lock()
	defer m.Unlock()
	f()
}

func (m *metricsAPI) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	hang := false
	m.with(func() {
		m.requests++
		switch got := r.Header.Get("Authorization"); {
		case m.hangs > 0:
			m.hangs--
			hang = true
		case got != "Bearer "+m.key:
			http.Error(w, "invalid key "+got, http.StatusForbidden)
		default:
			fmt.Fprintf(w, `{"value": %d, "caller": %q}`, m.value, got)
		}
	})
	if hang {
		<-r.Context().Done()
	}
}

func TestPluginLifecycleOnTwoHosts(t *testing.T) {
	s := newSandbox(t, "redis-server")
	const secret, interval = "api-key-3f9c", 2 * time.Second
	api := &metricsAPI{key: secret + "-old"}
	backend := httptest.NewTLSServer(api)
	t.Cleanup(backend.Close)
	s.Write("ca.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: backend.Certificate().Raw})))
	s.Write("api.secret", api.key+"\n")
	s.Sh("dona plugin new analysis metrics --api --module-dir '%s'", s.Checkout("."))
	build := exec.Command("go", "build", "-ldflags=-s -w", "-o", "plugin", ".")
	build.Dir = s.Path("metrics")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	s.Sh("API_KEY=$(cat api.secret) SSL_CERT_FILE=ca.pem dona plugin call metrics/plugin --env API_KEY --env API_URL=%s --max 1", backend.URL)

	a, b := s.StartTwoHosts()
	hosts, donaB := map[string]*systest.Host{"a": a, "b": b}, "dona --host "+b.GRPC
	idB := strings.TrimSpace(s.Read("b/data/host.id"))
	s.Enroll("web")
	s.serveVariants()
	install := func(host string) {
		s.Write(host+"/dona.yaml", s.Read(host+"/dona.yaml")+fmt.Sprintf(
			"plugins: {analysis: {metrics: {restricted: true, env: {API_URL: %q, API_KEY: {file: ../api.secret}, SSL_CERT_FILE: %q}}}}\n", backend.URL, s.Path("ca.pem")))
		hosts[host].Signal(syscall.SIGHUP)
		hosts[host].WaitForOutput("plugin settings reloaded")
		s.Sh("export DONA_PLUGIN_DIR=%s/plugins; dona plugin install metrics/plugin; dona plugin lock metrics", host)
	}
	const status = "dona rollout status web"

	install("a")
	s.Sh("dona plugin reset analysis/metrics") // a slow first start could outlast the host's limit for rollout start
	s.AwaitOutput("dona plugin inspect metrics --json | tr -d ' '", `"state":"ready"`)
	began := time.Now()
	s.Settle("dona rollout start web --canary v2 --stable v1 --steps 40,50,100 --step 1h --provider q=metrics --max q=1 --query-interval q=2s --query-timeout q=1s --timeout 1m")
	s.AwaitOutput(donaB+" rollout status web", "0 <= max 1")
	s.AwaitOutput("dona store info", "missing on "+idB)
	s.AwaitOutput("dona plugin list", idB)
	install("b")
	s.AwaitOutput(donaB+" plugin inspect metrics --json | tr -d ' '", `"state":"ready"`)

	api.with(func() { api.key = secret + "-new" })
	s.AwaitOutput(status, "invalid key Bearer ***")
	s.Must(os.Remove(s.Path("api.secret")))
	s.ExpectFailure("dona plugin reload metrics", "keeping the previous plugin settings")
	s.Write("api.secret", secret+"-new\r\n") // both hosts reload the plugin
	s.AwaitOutput(status, "0 <= max 1")
	api.with(func() {
		// Besides the trial call and the preflight; a tick may be 250 ms early.
		if most := 3 + int(time.Since(began)/(interval-250*time.Millisecond)); api.requests > most {
			t.Errorf("the backend saw %d requests in %v, want at most %d", api.requests, time.Since(began), most)
		}
	})

	s.Sh("dona plugin remove metrics --plugin-dir a/plugins")
	s.AwaitOutput("dona plugin inspect metrics", "not installed")
	// If backend timeouts counted as plugin failures, every three would restart the plugin
	// and lead to its quarantine. The value that causes the rollback follows six of them.
	api.with(func() { api.hangs, api.value = 6, 7 })
	s.AwaitOutput(status, "ROLLED_BACK")
	if got := s.WebStatus().GetRollout().GetAnalysis()[0]; got.Value != 7 || got.HostId != idB {
		t.Errorf("decisive result: %v, want 7 from host b", got)
	}
	if out := strings.Join(strings.Fields(s.Sh("%s plugin inspect metrics", donaB)), " "); !strings.Contains(out, "starts 2 ") || !strings.Contains(out, "last error") {
		t.Errorf("want one reload, no restart and the last error: %s", out)
	}

	// The append-only file has every value that was ever written to Redis.
	s.Sh("dona attest fetch web --out report; dona status web --json >status.json; %s plugin logs metrics >plugin.log; grep -rqaF 'invalid key Bearer ***' redis", donaB)
	if files := s.Sh("grep -rlaF -D skip %s .", secret); files != "./api.secret\n" {
		t.Errorf("files with the key:\n%s", files)
	}
}
