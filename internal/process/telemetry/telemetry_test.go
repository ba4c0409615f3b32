package telemetry

import (
	"context"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"
)

func TestDeltaTemporalityIsReported(t *testing.T) {
	t.Setenv("OTEL_EXPORTER_OTLP_METRICS_ENDPOINT", "http://127.0.0.1:1")
	stopped, stop := context.WithCancel(t.Context())
	stop()
	for preference, want := range map[string]bool{"delta": true, "Cumulative": false} {
		t.Setenv("OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE", preference)
		var log strings.Builder
		e := StartAs(t.Context(), "test", Settings{Metrics: true}, Host{}, prometheus.NewRegistry(), hclog.New(&hclog.LoggerOptions{Output: &log}))
		if got := log.String(); strings.Contains(got, "always cumulative") != want {
			t.Errorf("%s: the log is %q", preference, got)
		}
		_ = e.Shutdown(stopped)
	}
}
