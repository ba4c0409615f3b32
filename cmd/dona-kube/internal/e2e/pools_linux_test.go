package e2e

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"
)

// These tests have callers with connection pools, and VictoriaMetrics as a scraper.

const scraperAddress = "127.0.0.1:8428"

func (a app) startScraper(namespaces string) {
	a.write("scrape.yaml", `global: {scrape_interval: 1s}
scrape_configs:
  - job_name: apps
    kubernetes_sd_configs:
      - {role: endpointslice, api_server: "`+apiURL+`", bearer_token: admin, tls_config: {ca_file: api.crt}, namespaces: {names: [`+namespaces+`]}}
    relabel_configs: [{source_labels: [__meta_kubernetes_namespace], target_label: namespace}]`)
	a.start("scraper", strings.Fields(`victoria-metrics -httpListenAddr `+scraperAddress+` -storageDataPath metrics -promscrape.config scrape.yaml
		-promscrape.kubernetesSDCheckInterval 1s -search.latencyOffset 1s -search.disableCache`)...)
}

// awaitMetric waits until a query about the proxies in the application's Service has a value.
func (a app) awaitMetric(name, want string) {
	a.Helper()
	query := fmt.Sprintf(`sum(max_over_time(%s{namespace=%q, instance!~".*:8081"}[1h]))`, name, a.name)
	a.await(query+" to be "+want, func() (bool, any) {
		body, err := a.request(http.MethodGet, "http://"+scraperAddress+"/api/v1/query?query="+url.QueryEscape(query), "")
		return strings.Contains(string(body), `,"`+want+`"]`), []any{string(body), err}
	})
}

// startPools starts six callers that keep one connection each, to the pod that they got first. A
// seventh sends scrapes and probes through the Service.
func (a app) startPools() {
	ctx, cancel := context.WithCancel(a.Context())
	var callers sync.WaitGroup
	a.Cleanup(func() {
		cancel()
		callers.Wait()
	})
	repeat := func(target string, header http.Header) {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, target, nil)
		a.check(err)
		req.Host, req.Header = a.name+viaIngress, header
		client := &http.Client{Transport: new(http.Transport)}
		callers.Go(func() {
			defer client.CloseIdleConnections()
			for ; ctx.Err() == nil; time.Sleep(500 * time.Millisecond) {
				if resp, err := client.Do(req); err == nil {
					_, _ = io.Copy(io.Discard, resp.Body)
					_ = resp.Body.Close()
				}
			}
		})
	}
	pods := a.pods()
	for i := range 6 {
		repeat("http://"+pods[i%len(pods)].Status.PodIP+":8081/", http.Header{})
	}
	repeat(traefikURL+"/metrics", http.Header{"X-Prometheus-Scrape-Timeout-Seconds": {"10"}})
	repeat(traefikURL+"/healthz", http.Header{})
}

// installWithProbe installs v1 with a readiness probe and the given metadata.
func (a app) installWithProbe(metadata string) {
	a.writeChart("metadata: {name: web}", metadata, "resources:", "readinessProbe: {httpGet: {path: /healthz, port: 8081}}, resources:")
	a.run(a.upgradeLine("v1"))
	a.awaitComplete("v1")
	a.awaitRoute("v1", viaIngress)
	a.startPools()
}

// Helm has its default timeout, and the Deployment the guide's annotation.
func testGoodReleaseWithPools(a app) {
	a.installWithProbe(fmt.Sprintf("metadata: {name: web, annotations: {dodona/rollout: %q}}", a.guideSettings()))
	began := time.Now()
	wait := a.background(a.upgradeLine("v2"))
	a.awaitMetric("up", "2")
	a.awaitEvent("its rehearsal passed, and is enough if none arrive")
	a.awaitEvent("was promoted")
	if out, err := wait(); err != nil {
		a.Fatalf("helm upgrade: %v\n%s", err, out)
	}
	a.Logf("the release took %.0f s", time.Since(began).Seconds())
	a.awaitMetric("scrape_samples_scraped", "0")
}

func testBadReleaseWithPools(a app) {
	a.installWithProbe("metadata: {name: web}")
	a.setImage("flaky")
	a.awaitMetric("up", "2")
	a.awaitEvent("the canary gets no requests")
	status, err := a.status()
	a.check(err)
	if status.Rollout.CanaryRequests > 0 {
		a.Errorf("scrapes or probes count as requests: %v", status.Rollout)
	}
	a.runSuggestion("the canary gets no requests")
	a.awaitFailure("built-in rehearsal")
	a.awaitPods("v1 4/4")
}
