package host_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/dodona-project/dodona/internal/testing/doctable"
	"github.com/dodona-project/dodona/internal/testing/doctable/metrictable"
)

// checkMetricsPage generates the host's table of metrics, and compares it with a scrape.
func checkMetricsPage(t *testing.T, registry prometheus.Collector, scraped string) {
	t.Helper()
	exported := regexp.MustCompile(`(?m)^# TYPE (dona_\w+) (\w+)$`).FindAllStringSubmatch(scraped, -1)
	var histograms []string
	for _, m := range exported {
		if m[2] == "histogram" {
			histograms = append(histograms, m[1])
		}
	}
	table := metrictable.Of(t, registry, histograms...)
	listed := table.Markdown()
	for _, m := range exported {
		if !strings.Contains(listed, doctable.Code(m[1])+" | "+m[2]+" |") {
			t.Errorf("the host exports the %s %s, but does not describe it as that", m[2], m[1])
		}
	}
	doctable.Check(t, doctable.Metrics, "## dona-host", table)
}
