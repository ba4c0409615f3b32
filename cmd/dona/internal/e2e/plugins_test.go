//go:build linux

package e2e

import (
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

// serveVariants registers v1, v2 and v3 of web and sends traffic through a proxy.
// Setting the result makes v1 respond with 500.
func (s *sandbox) serveVariants() *atomic.Bool {
	broken := new(atomic.Bool)
	for _, variant := range []string{"v1", "v2", "v3"} {
		app := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if variant == "v1" && broken.Load() {
				w.WriteHeader(http.StatusInternalServerError)
			}
		}))
		s.Cleanup(app.Close)
		s.start(variant, "dona register web --identity id-web --variant %s --address %s", variant, app.Listener.Addr()).expectOutput("endpoint registered")
	}
	front := s.freeAddress()
	s.start("proxy", "dona proxy --identity id-web --service web --listen %s", front)
	go func() {
		for client := (&http.Client{Timeout: time.Minute}); s.Context().Err() == nil; time.Sleep(100 * time.Millisecond) {
			if resp, err := client.Get("http://" + front); err == nil {
				_ = resp.Body.Close()
			}
		}
	}()
	return broken
}

// awaitOutput repeats a command until its output contains text.
func (s *sandbox) awaitOutput(script, text string) {
	s.Helper()
	s.until(script+" prints "+text, func() bool {
		out, _ := s.command(script).CombinedOutput()
		s.write("awaited.log", string(out))
		if strings.Contains(string(out), text) {
			return true
		}
		time.Sleep(500 * time.Millisecond)
		return false
	})
}

func (s *sandbox) expectFailure(script, text string) {
	s.Helper()
	if out, err := s.command(script).CombinedOutput(); err == nil || !strings.Contains(string(out), text) {
		s.Fatalf("%s: %v, want a failure with %q:\n%s", script, err, text, out)
	}
}

const checkHTTP = "/usr/lib/nagios/plugins/check_http"

func TestCommandsGateRolloutsAndEjectEndpoints(t *testing.T) {
	s := newSandbox(t, checkHTTP)
	s.run.Env = append(s.run.Env, "DONA_CHECK_INTERVAL=1s")
	s.startMTLSHost("web")
	s.run.Env = append(s.run.Env, "DONA_PLUGIN_DIR=cluster/plugins")
	broken := s.serveVariants()
	s.write("smoke.sh", "#!/bin/sh\nif [ \"$DONA_CHECK_CANARY\" = v2 ]; then\n  echo checkout is broken; exit 2\nfi\necho fine\n")
	const rollout = "dona rollout start web --stable v1 --steps 100 --step 2s --min-requests 1 --provider smoke=exec --watch --canary "
	s.expectFailure(rollout+"v2", "command smoke is not installed")
	s.sh("dona plugin install --exec smoke smoke.sh; dona plugin call analysis/exec --name smoke --canary v3")
	s.expectFailure(rollout+"v2", "exit code 2: checkout is broken")
	s.sh(rollout + "v3")

	s.sh("dona plugin install --exec web %s -- -I {{host}} -p {{port}} -u /healthz", checkHTTP)
	broken.Store(true)
	s.sh(`dona policy set web --probe exec --probe-config '{"command":"web","allow":["loopback"]}'`)
	s.until("check_http ejects v1 only", func() bool {
		time.Sleep(500 * time.Millisecond)
		right := 0
		for _, e := range s.status().GetChecks().GetEndpoints() {
			if e.Out == (e.Variant == "v1") && strings.Contains(e.Reason, map[bool]string{true: "HTTP CRITICAL", false: "HTTP OK"}[e.Out]) {
				right++
			}
		}
		return right == 3
	})
	s.sh("dona plugin verify; dona plugin remove --exec smoke")
	s.expectFailure("dona plugin call analysis/exec --name smoke", "not installed")
}

func TestPrometheusWithTLSAndBasicAuth(t *testing.T) {
	s := newSandbox(t, "prometheus", "openssl", "curl")
	s.sh("for n in server client; do openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=$n -addext subjectAltName=IP:127.0.0.1 -keyout $n.key -out $n.pem; done")
	s.write("prometheus.yml", "")
	s.write("web.yml", `tls_server_config: {cert_file: server.pem, key_file: server.key, client_auth_type: RequireAndVerifyClientCert, client_ca_file: client.pem}
basic_auth_users: {dona: "$2b$04$CoRrcMoAzRID2f5X2Mp1VOuSts6JcX/UVGlw8lVk2hqOZgMUtSDE6"}
`)
	address := s.freeAddress()
	s.start("prometheus", "prometheus --config.file prometheus.yml --web.config.file web.yml --storage.tsdb.path tsdb --web.listen-address %s", address)
	s.awaitOutput("curl -fs --cacert server.pem --cert client.pem --key client.key -u dona:test-password https://"+address+"/-/ready", "Ready")
	s.startMTLSHost("web")
	s.serveVariants()
	rollout := "dona rollout start web --stable v1 --steps 100 --step 2s --min-requests 1 --max q=1 --query-timeout q=1m --watch --prometheus https://" + address
	s.expectFailure(rollout+" --canary v2 --query q=0", "unknown authority")

	s.write("cluster/password", "wrong-password\n")
	s.write("cluster/dona.yaml", s.read("cluster/dona.yaml")+`plugins:
  analysis:
    prometheus:
      restricted: true
      servers:
        - {url: "https://`+address+`", username: dona, password: {file: password}, ca_file: ../server.pem, cert_file: ../client.pem, key_file: ../client.key}
`)
	s.sh("dona plugin reload prometheus")
	s.expectFailure(rollout+" --canary v2 --query q=0", "the server returned 401")
	s.write("cluster/password", "test-password\n")
	s.sh("dona plugin reload prometheus")
	s.expectFailure(rollout+" --canary v2 --query 'q=sum('", "parse error")
	s.expectFailure(rollout+` --canary v2 --query q=0 --provider-config 'q={"numerator":"sum(","denominator":"none_yet"}'`, "numerator: invalid query")
	if r := s.status().GetRollout(); r != nil {
		t.Fatalf("a rejected query started a rollout: %v", r)
	}
	s.expectFailure(rollout+` --canary v2 --query 'q=vector(2) or label_replace(vector(3), "pod", "b", "", "")'`, "2 of 2 series are out of bounds")
	s.sh("%s --canary v3 --query 'q=vector(0.5)'", rollout)
	s.sh("dona rollout start web --stable v3 --canary v1 --query q=up --max q=1 --prometheus http://%s", s.freeAddress())
	s.awaitOutput("dona rollout status web", "unreachable")
}

// metricsAPI requires a key, and echoes it as careless APIs do.
type metricsAPI struct {
	sync.Mutex
	key      string
	value    int
	resume   time.Time // requests get no response before this time
	hung     int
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
		case time.Now().Before(m.resume):
			m.hung++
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
	s.write("ca.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: backend.Certificate().Raw})))
	s.write("api.secret", api.key+"\n")
	checkout, err := filepath.Abs("../../../..")
	s.must(err)
	s.sh("dona plugin new analysis metrics --api --module-dir '%s'", checkout)
	build := exec.Command("go", "build", "-ldflags=-s -w", "-o", "plugin", ".")
	build.Dir = filepath.Join(s.dir, "metrics")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	s.sh("API_KEY=$(cat api.secret) SSL_CERT_FILE=ca.pem dona plugin call metrics/plugin --env API_KEY --env API_URL=%s --max 1", backend.URL)

	redis := s.freePort()
	s.start("redis", "redis-server --bind 127.0.0.1 --port %s --appendonly yes --appendfsync always --save ''", redis).expectOutput("Ready to accept")
	s.sh("dona-host init a --store redis://127.0.0.1:%s", redis)
	s.run.Env = append(s.run.Env, "DONA_IDENTITY=a/admin/operator")
	hosts := map[string]*process{"a": s.startHost("--config a/dona.yaml")}
	s.sh("dona-host init b --store redis://127.0.0.1:%s --join a/data", redis)
	addressB := s.freeAddress()
	donaB := "dona --host " + addressB
	hosts["b"] = s.start("host-b", "dona-host --config b/dona.yaml --grpc-listen %s --http-listen %s --bootstrap-listen %s", addressB, s.freeAddress(), s.freeAddress())
	hosts["b"].expectOutput("serving")
	idB := strings.TrimSpace(s.read("b/data/host.id"))
	s.enrol("web")
	s.serveVariants()
	install := func(host string) {
		s.write(host+"/dona.yaml", s.read(host+"/dona.yaml")+fmt.Sprintf(
			"plugins: {analysis: {metrics: {restricted: true, env: {API_URL: %q, API_KEY: {file: ../api.secret}, SSL_CERT_FILE: %q}}}}\n", backend.URL, s.dir+"/ca.pem"))
		hosts[host].signal(syscall.SIGHUP)
		hosts[host].expectOutput("plugin settings reloaded")
		s.sh("export DONA_PLUGIN_DIR=%s/plugins; dona plugin install metrics/plugin; dona plugin lock metrics", host)
	}
	const status = "dona rollout status web"

	install("a")
	began := time.Now()
	s.sh("dona rollout start web --canary v2 --stable v1 --steps 40,50,100 --step 1h --provider q=metrics --max q=1 --query-interval q=2s --query-timeout q=1s")
	s.awaitOutput(donaB+" rollout status web", "0 <= max 1")
	s.awaitOutput("dona store info", "missing on "+idB)
	s.awaitOutput("dona plugin list", idB)
	install("b")
	s.awaitOutput(donaB+" plugin inspect metrics --json | tr -d ' '", `"state":"ready"`)

	api.with(func() { api.key = secret + "-new" })
	s.awaitOutput(status, "invalid key Bearer ***")
	s.must(os.Remove(filepath.Join(s.dir, "api.secret")))
	s.expectFailure("dona plugin reload metrics", "keeping the previous plugin settings")
	s.write("api.secret", secret+"-new\r\n")
	hosts["b"].signal(syscall.SIGHUP)
	s.sh("dona plugin reload metrics")
	s.awaitOutput(status, "0 <= max 1")
	api.with(func() {
		// Besides the trial call and the preflight; a tick may be 250 ms early.
		if most := 3 + int(time.Since(began)/(interval-250*time.Millisecond)); api.requests > most {
			t.Errorf("the backend saw %d requests in %v, want at most %d", api.requests, time.Since(began), most)
		}
	})

	s.sh("dona plugin remove metrics --plugin-dir a/plugins")
	s.awaitOutput("dona plugin inspect metrics", "not installed")
	// Counting backend timeouts as plugin failures would quarantine it within two minutes.
	const outage = 125 * time.Second
	api.with(func() { api.resume, api.value = time.Now().Add(outage), 7 })
	time.Sleep(outage)
	s.awaitOutput(status, "ROLLED_BACK")
	api.with(func() {
		if api.hung < 3 {
			t.Errorf("%d requests timed out during the outage, want at least 3", api.hung)
		}
	})
	if got := s.status().GetRollout().GetAnalysis()[0]; got.Value != 7 || got.HostId != idB {
		t.Errorf("decisive result: %v, want 7 from host b", got)
	}
	if out := strings.Join(strings.Fields(s.sh("%s plugin inspect metrics", donaB)), " "); !strings.Contains(out, "starts 2 ") || !strings.Contains(out, "last error") {
		t.Errorf("want one reload, no restart and the last error: %s", out)
	}

	// The append-only file has every value that was ever written to Redis.
	s.sh("dona attest fetch web --out report; dona status web --json >status.json; %s plugin logs metrics >plugin.log; grep -rqaF 'invalid key Bearer ***' appendonly*", donaB)
	if files := s.sh("grep -rlaF -D skip %s .", secret); files != "./api.secret\n" {
		t.Errorf("files with the key:\n%s", files)
	}
}
