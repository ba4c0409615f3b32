package startup_test

import (
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/dodona-project/dodona/cmd/internal/startup"
	"github.com/dodona-project/dodona/internal/testing/otlptest"
)

func TestExportMetrics(t *testing.T) {
	collector := otlptest.Start(t)
	t.Setenv("OTEL_METRICS_EXPORTER", "otlp,statsd")
	registry := prometheus.NewRegistry()
	registry.MustRegister(prometheus.NewCounter(prometheus.CounterOpts{Name: "requests_total"}))
	var log strings.Builder
	startup.ExportMetrics("proxy-gateway", "gw-1", registry, startup.Logger(&log, "info"))()
	if from := collector.Resource(); collector.Metrics()["requests_total"] == nil || from["service.name"] != "proxy-gateway" || from["service.instance.id"] != "gw-1" {
		t.Errorf("received %v from %v", collector.Metrics(), from)
	}
	if !strings.Contains(log.String(), "statsd") {
		t.Errorf("no warning in %q", log.String())
	}
}
