package telemetry

import (
	"maps"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
)

func TestOnlyExportedMetricsGetTheConventions(t *testing.T) {
	registry := prometheus.NewRegistry()
	calls := prometheus.NewCounterVec(prometheus.CounterOpts{Name: "calls_total"}, []string{"service", "variant", "code"})
	registry.MustRegister(calls)
	calls.WithLabelValues("web", "v2", "200").Inc()
	expect := func(from prometheus.Gatherer, want map[string]string) {
		t.Helper()
		families, err := from.Gather()
		if err != nil {
			t.Fatal(err)
		}
		labels, got := families[0].Metric[0].Label, map[string]string{}
		for _, label := range labels {
			got[label.GetName()] = label.GetValue()
		}
		if !maps.Equal(got, want) || len(labels) != len(want) {
			t.Errorf("the labels are %v, want %v", labels, want)
		}
	}
	for range 2 {
		expect(withConventions{registry}, map[string]string{"service": "web", "variant": "v2", "code": "200", "dona.service": "web", "dona.variant": "v2"})
		expect(registry, map[string]string{"service": "web", "variant": "v2", "code": "200"})
	}
}
