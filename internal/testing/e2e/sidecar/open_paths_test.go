//go:build linux

package sidecar

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
	"github.com/dodona-project/dodona/sdk/dona"
)

// metricsApplication responds to every request with a metric, and counts those for other paths.
type metricsApplication struct{ others atomic.Int64 }

func (a *metricsApplication) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	isRead := r.Method == http.MethodGet || r.Method == http.MethodHead
	if !isRead || r.RequestURI != "/metrics" && r.RequestURI != "/livez" {
		a.others.Add(1)
	}
	w.Header().Set("Content-Type", "text/plain; version=0.0.4")
	_, _ = io.WriteString(w, "charges_total 42\n")
}

const metricsResponse = "200 charges_total 42"

// startMetricsApplication returns the plaintext URL of the mTLS port of pay.
func (s *system) startMetricsApplication() (*metricsApplication, string) {
	app := &metricsApplication{}
	_, address := s.serveHTTP(app.ServeHTTP)
	_, address = s.secure("pay", "", address)
	s.awaitResponse("http://"+address+"/metrics", "403 pay requires mTLS")
	return app, "http://" + address
}

func TestProbesAndPrometheusReadOpenPaths(t *testing.T) {
	s := newSystem(t, "prometheus")
	app, url := s.startMetricsApplication()
	s.MustPrint(0, "open paths /livez, /metrics", "dona policy set pay --open-path /metrics --open-path /livez")
	s.awaitResponse(url+"/livez", metricsResponse, "User-Agent", "kube-probe/1.34")
	s.expect(send(direct, http.MethodHead, url+"/livez", ""), "200")
	s.expect(get(url+"/livez", "Upgrade", "h2c", "Connection", "Upgrade"), metricsResponse) // as Java's client sends it

	s.Write("prometheus.yml", fmt.Sprintf("scrape_configs: [{job_name: pay, scrape_interval: 1s, static_configs: [{targets: [%q]}]}]", strings.TrimPrefix(url, "http://")))
	prometheus := s.Address()
	s.Background("prometheus", "prometheus --config.file prometheus.yml --storage.tsdb.path tsdb --web.listen-address %s", prometheus)
	systest.Until(s, "Prometheus has the metric", func() bool {
		return strings.Contains(get("http://"+prometheus+"/api/v1/query?query=charges_total"), `"42"`)
	})

	for _, response := range []string{
		get(url + "/"), get(url + "/metrics/"), get(url + "/metrics?debug=1"), get(url + "/metrics/../admin"), get(url + "/%6detrics"),
		get(url+"/metrics", "Upgrade", "websocket", "Connection", "Upgrade"), send(direct, http.MethodPost, url+"/metrics", ""),
	} {
		if !strings.HasPrefix(response, "403") {
			t.Errorf("got %q, want status 403", response)
		}
	}
	if n := app.others.Load(); n > 0 {
		t.Errorf("the application got %d other requests", n)
	}
	s.UntilPrinted(`"open_paths":"/livez,/metrics"`, s.auditOf("pay"))

	s.dona("policy set pay --open-path /livez,/grpc.health.v1.Health/Check")
	s.awaitResponse(url+"/metrics", "403")
	s.expect(get(url+"/livez"), metricsResponse)
	s.expect(send(direct, http.MethodPost, url+"/grpc.health.v1.Health/Check", "call"), metricsResponse)
}

func TestOnlyAnAdminOpensAPathWhilePlaintextIsRefused(t *testing.T) {
	s := newSystem(t)
	token := strings.TrimSpace(s.Sh("dona token create ci --role deployer --service pay 2>/dev/null"))
	deployer := "DONA_IDENTITY= DONA_API_TOKEN=" + token + " DONA_HOST=" + s.cluster.Hosts[0].HTTP + " DONA_CA_FILE=" + s.cluster.Bundle + " dona "
	s.MustPrint(1, "requires the admin role", deployer+"policy set pay --open-path /metrics") // before its first endpoint
	_, url := s.startMetricsApplication()
	s.Write("open.yaml", "service: pay\npolicy:\n  open_paths: [/metrics, /livez]\n")
	s.Write("closed.yaml", "service: pay\n")
	s.MustPrint(1, "requires the admin role", deployer+"policy set pay --open-path /metrics")
	s.MustPrint(1, "requires the admin role", deployer+"apply -f open.yaml")

	s.dona("apply -f open.yaml")
	s.awaitResponse(url+"/metrics", metricsResponse)
	s.MustPrint(0, "open_paths: [/livez, /metrics]", "dona export pay")
	s.Sh("%s apply -f open.yaml", deployer) // it changes nothing
	s.MustPrint(1, "requires the admin role", deployer+"apply -f closed.yaml --prune")
	s.dona("apply -f closed.yaml --prune")
	s.awaitResponse(url+"/metrics", "403")

	s.dona("policy set pay --plaintext=true")
	s.MustPrint(0, "open paths /livez", deployer+"policy set pay --open-path /livez")
}

func TestInvalidOpenPaths(t *testing.T) {
	s := newSystem(t)
	for path, want := range map[string]string{
		"metrics": "must be a percent-encoded path", "/a b": "must be a percent-encoded path", "/%zz": "must be a percent-encoded path",
		"/debug/*": "without wildcards", "/" + strings.Repeat("x", 256): "the limit is 256",
	} {
		s.MustPrint(2, want, "dona policy set pay --open-path '"+path+"'")
		s.Write("pay.yaml", "service: pay\npolicy:\n  open_paths: ['"+path+"']\n")
		s.ExpectFailure("dona apply -f pay.yaml", want)
	}
	s.ExpectFailure("dona policy set pay --open-path=/{1..17}", "the limit is 16")
	s.MustPrint(2, "cannot be combined", "dona policy set pay --open-path /livez --clear-open-paths")
	s.startTally("first", true)
	s.ExpectFailure("dona policy set db --open-path /livez", "cannot be set for a TCP service")
}

func TestRestoreDoesNotReopenAPath(t *testing.T) {
	s := newSystem(t)
	_, url := s.startMetricsApplication()
	s.dona("policy set pay --open-path /metrics")
	s.dona("store backup old.backup")
	s.dona("policy set pay --clear-open-paths")
	s.dona("policy set web --open-path /livez")

	host := s.cluster.Hosts[0]
	host.Stop(systest.Patience)
	s.Must(os.Remove(filepath.Join(host.DataDir, "store.db")))
	s.Sh("dona store restore old.backup --data-dir %s", host.DataDir)
	host.Launch()
	s.AwaitOutput("dona policy get web", "open paths /livez")
	if policy := s.Sh("dona policy get pay"); strings.Contains(policy, "/metrics") {
		t.Errorf("the path is open again:\n%s", policy)
	}
	s.awaitResponse(url+"/metrics", "403")
}

func TestAGoServerOpensOnlyItsHealthPaths(t *testing.T) {
	s := newSystem(t)
	s.dona("policy set pay --open-path /livez,/metrics")
	client, err := dona.Dial(s.Context(), s.cluster.Hosts[0].GRPC, dona.WithIdentity(s.OpenIdentity(filepath.Base(s.identity("pay")))), dona.WithoutCache())
	s.Must(err)
	defer client.Close()
	listener, server := s.listen(), &http.Server{Handler: &metricsApplication{}}
	defer server.Close()
	go func() { _ = client.Serve(server, listener, dona.ServerConfig{HealthPaths: []string{"/metrics"}}) }()
	url := "http://" + listener.Addr().String()
	s.awaitResponse(url+"/metrics", metricsResponse)
	s.awaitResponse(url+"/livez", "403")
}
