package recipes

import (
	"cmp"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/internal/testwait"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// These tests run the manual's queries of counters in rollouts with a step of 30 s.

// counters has an exporter for each canary. They have run for a while when the step begins.
type counters struct {
	began  atomic.Pointer[time.Time]
	pushed bool // a restarted exporter then reports 0 errors, as the manual requires
}

func (c *counters) samples() string {
	age := time.Since(*cmp.Or(c.began.Load(), new(time.Now()))).Seconds()
	var text strings.Builder
	requests := func(variant string, all, failed float64) {
		fmt.Fprintf(&text, "http_requests_total{variant=%q,code=\"200\"} %d\n", variant, int(all)-int(failed))
		startsAtZero := c.pushed && variant == "restarted"
		if failed >= 1 || startsAtZero { // client libraries create a series on first use
			fmt.Fprintf(&text, "http_requests_total{variant=%q,code=\"500\"} %d\n", variant, int(failed))
		}
	}
	jobs := func(variant string, failed int) {
		fmt.Fprintf(&text, "jobs_failed_total{variant=%q} %d\n", variant, failed)
	}
	for name, perSecond := range map[string]float64{"low": 1.5, "high": 200} {
		n := perSecond * age
		requests("good-"+name, 100+n, 2+min(n, 2)+0.02*n) // two of its first requests fail
		requests("bad-"+name, 100+n, 2+0.3*n)
	}
	if age < 5 {
		requests("burst", 10, 0)
	} else {
		requests("burst", 510, 200)
	}
	// After the restart, its successes pass their earlier count 30 s before its errors do.
	if age < 10 {
		requests("restarted", 1000+50*age, 50+age)
	} else {
		requests("restarted", 50*(age-10), age-10)
	}
	if age < 20 {
		requests("silent", 100+50*age, 0)
		jobs("silent-jobs", 0)
	}
	jobs("good-jobs", 0)
	jobs("burst-jobs", min(50, int(1000*age)))
	return text.String()
}

func findInManual(t *testing.T, page, pattern string) []string {
	text, err := os.ReadFile("../../../../docs/" + page)
	must(t, err)
	found := regexp.MustCompile(pattern).FindStringSubmatch(string(text))
	if found == nil {
		t.Fatalf("%s has no %s", page, pattern)
	}
	return found
}

// rollOutCounters adds lag to the delays of the examples, as the manual says.
func rollOutCounters(t *testing.T, server string, app *counters, lag uint32) {
	ratio := findInManual(t, "plugins/analyses.md", "(?s)\n## prometheus\n.*?```json\n(.*?)```")[1]
	r := startChecks(t, "prometheus: {}", ratio, server, nil)
	example := findInManual(t, "releases/checks.md", `query: (.*jobs_failed_total.*)\n +max: 0\n +delay: 30s\n`)
	jobs := r
	jobs.query = &donav1.AnalysisQuery{Name: "failed", Provider: "prometheus", PrometheusUrl: server, Query: example[1], DelaySeconds: 30 + lag, TimeoutMs: 60_000}
	r.query.DelaySeconds += lag
	scraped := r
	scraped.query = &donav1.AnalysisQuery{Provider: "prometheus", PrometheusUrl: server, Query: "count(last_over_time(jobs_failed_total[5m] @ {{to}}))", MaxValue: 3}
	testwait.Eventually(t, func() error { return scraped.check("", "PASS 3") })
	app.began.Store(new(time.Now()))
	outcomes := map[*donav1.StartRolloutRequest]string{}
	for canary, outcome := range map[string]string{
		"good-low": "PROMOTED", "good-high": "PROMOTED", "restarted": "PROMOTED", "good-jobs": "PROMOTED",
		"bad-low": "ROLLED_BACK", "bad-high": "ROLLED_BACK", "burst": "ROLLED_BACK", "burst-jobs": "ROLLED_BACK",
		"silent": "HOLDING", "silent-jobs": "HOLDING",
	} {
		if strings.HasSuffix(canary, "-jobs") {
			outcomes[jobs.rollout(canary)] = outcome
		} else {
			outcomes[r.rollout(canary)] = outcome
		}
	}
	r.expectOutcomes(outcomes)
}

func TestCountersInPrometheus(t *testing.T) {
	t.Parallel()
	var app counters
	target := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = fmt.Fprint(w, app.samples()) }))
	defer target.Close()
	rollOutCounters(t, startPrometheus(t, target), &app, 0)
}

// Pushed series are never marked as stale.
func TestCountersInVictoriaMetrics(t *testing.T) {
	t.Parallel()
	app := counters{pushed: true}
	server := startVictoriaMetrics(t)
	push(t, server+"/api/v1/import/prometheus", app.samples)
	rollOutCounters(t, server, &app, 15)
}
