//go:build linux

package operations

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/proxytest"
	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// TestDashboardAndAlerts has Prometheus scrape a host whose canary fails, and which has a proxy pool.
func TestDashboardAndAlerts(t *testing.T) {
	s := newSandbox(t, "curl", "prometheus", "promtool")
	s.Must(os.Symlink(s.Checkout("examples/deploy"), s.Path("deploy")))
	s.Sh("promtool test rules deploy/prometheus/alerts_test.yml")

	m := s.NewMailbox()
	s.StartMTLSHost("web")
	s.Sh("dona token create prometheus --role viewer >token")
	proxyMetrics := s.Address()
	s.Background("proxy", "dona proxy --identity id-web --service web --tls-cert id-web/cert.pem --tls-key id-web/key.pem --listen %s --metrics-listen %s", s.Address(), proxyMetrics)
	s.Settle("dona flag set empty dark --type bool")
	usePool := s.startPool()
	s.Write("prometheus.yml", fmt.Sprintf(`global: {scrape_interval: 3s, evaluation_interval: 1s}
rule_files: [deploy/prometheus/alerts.yml]
scrape_configs:
  - job_name: dodona
    scheme: https
    tls_config: {ca_file: id-web/bundle.pem}
    authorization: {credentials_file: token}
    static_configs: [{targets: [%q]}]
  - {job_name: proxy, static_configs: [{targets: [%q]}]}
`, s.Sh("echo -n $DONA_HTTP_LISTEN"), proxyMetrics))
	address := s.Address()
	s.Background("prometheus", "prometheus --config.file prometheus.yml --storage.tsdb.path tsdb --web.listen-address %s", address)
	s.registerIdleVariants()
	s.post("ControlPlane/StartRollout", `{"service":"web","canary_variant":"v2","stable_variant":"v1","steps":[25,100],"step_seconds":600,"min_requests":10}`)

	queries := append(s.dashboardQueries(), `ALERTS{alertname="DodonaRolloutRolledBack", service="web", alertstate="firing"}`,
		`dona_variant_error_ratio{role="canary"} == 1`, `dona_variant_latency_seconds{role="stable"} > 0.018 < 0.022`)
	// The rules' own tests supply their series, so they cannot detect a misspelled metric.
	queries = append(queries, regexp.MustCompile(`dona_\w+`).FindAllString(s.Read("deploy/prometheus/alerts.yml"), -1)...)
	// The tests of dona-kube check its metrics.
	queries = slices.DeleteFunc(queries, func(query string) bool { return strings.HasPrefix(query, "dona_kube_") })
	workload := s.DialAPI("id-web")
	for _, query := range queries {
		systest.Until(s, "data from "+query, func() bool {
			now := time.Now().UnixMilli()
			_, _ = workload.ReportStats(t.Context(), &donav1.StatsBatch{ReporterId: "r", Calls: []*donav1.CallOutcome{
				{Service: "web", Variant: "v1", UnixMs: now, Count: 30, LatencyUs: 20_000, Success: true},
				{Service: "web", Variant: "v2", UnixMs: now, Count: 10, LatencyUs: 90_000},
			}, RoutingProblems: []*donav1.RoutingProblems{{Service: "empty", Unroutable: 5}}})
			usePool()
			return returnsData(address, query)
		})
	}
	m.Await(&m.Accepted, `"summary":"web: v2 was rolled back to v1 at 25% (step 1 of 2)"`)
	m.Await(&m.Accepted, `"summary":"empty: outage alarm raised"`)
	systest.Until(s, "errors in the chart", func() bool { return strings.Contains(s.post("Insights/GetRollout", `{"service":"web"}`), `"errors":`) })
}

// startPool starts a gateway with one proxy, and returns a function that sends a request through it.
func (s *sandbox) startPool() (request func()) {
	site := systest.Serve(s, func(http.ResponseWriter, *http.Request) {})
	proxy := proxytest.Start(s, proxytest.Options{
		Protocol: controlplanev1.Proxy_PROTOCOL_HTTP, Hosts: map[string]string{"shop.test:80": site, "dodona-check.invalid:443": site},
	}).Proxy()
	s.Write("pool.yaml", fmt.Sprintf(`cluster: {id: default}
upstreams:
  - {name: acme, protocol: http, allowAddresses: [loopback], check: {probeConfig: {allow: [loopback]}}, source: {type: static, proxies: ["%s:%d"]}}
routings: [{name: all, upstreams: [{name: acme}]}]
`, proxy.Host, proxy.Port))
	s.Settle("dona pool config publish pool.yaml")
	s.Settle("dona svid token create --path prod/worker/gw >gw.token && dona svid issue --token-file gw.token --out gw")
	s.Write("gateway.yaml", "controlPlane: {gatewayTLS: {cert: gw/cert.pem, key: gw/key.pem, ca: gw/bundle.pem}}\ngateway: {upstreams: {allow: [loopback]}}\n")
	listen := s.Address()
	s.Background("gateway", `proxy-gateway -config gateway.yaml -control-plane "$DONA_HOST" -listen %s`, listen)
	client := &http.Client{Timeout: systest.Patience, Transport: &http.Transport{Proxy: http.ProxyURL(&url.URL{Scheme: "http", Host: listen})}}
	return func() {
		if resp, err := client.Get("http://shop.test/"); err == nil { // the gateway may still be starting
			_ = resp.Body.Close()
		}
	}
}

// dashboardQueries returns the PromQL of every panel and variable, with variables filled in.
func (s *sandbox) dashboardQueries() (queries []string) {
	var dashboard struct {
		Panels     []struct{ Targets []struct{ Expr string } }
		Templating struct {
			List []struct{ Type, Query string }
		}
	}
	variables := strings.NewReplacer("$job", "dodona", "$service", "web", "$__rate_interval", "1m")
	s.Must(json.Unmarshal([]byte(variables.Replace(s.Read("deploy/grafana/dashboard.json"))), &dashboard))
	for _, panel := range dashboard.Panels {
		for _, target := range panel.Targets {
			queries = append(queries, target.Expr)
		}
	}
	if len(queries) == 0 || slices.Contains(queries, "") {
		s.Fatalf("dashboard queries: %q", queries)
	}
	labelValues := regexp.MustCompile(`label_values\((.*), (\w+)\)`)
	for _, v := range dashboard.Templating.List {
		if v.Type == "query" {
			queries = append(queries, labelValues.ReplaceAllString(v.Query, `$1 unless on ($2) vector(0)`)) // series with the label
		}
	}
	return queries
}

func returnsData(address, query string) bool {
	_, body := systest.Get("http://" + address + "/api/v1/query?query=" + url.QueryEscape(query))
	var reply struct{ Data struct{ Result []any } }
	return json.Unmarshal([]byte(body), &reply) == nil && len(reply.Data.Result) > 0
}
