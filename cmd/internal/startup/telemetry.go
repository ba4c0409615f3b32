package startup

import (
	"context"
	"io"
	"log/slog"
	"os"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/dodona-project/dodona/internal/process/telemetry"
)

// ExportMetrics exports a registry as the OTEL_* variables specify. Problems are logged.
// stop flushes for at most a second.
func ExportMetrics(program, instance string, metrics prometheus.Gatherer, log *slog.Logger) (stop func()) {
	warnings := hclog.NewInterceptLogger(&hclog.LoggerOptions{Output: io.Discard})
	warnings.RegisterSink(warningSink{log})
	settings, _ := telemetry.Read(os.Getenv)
	settings.Traces = false // the gateway and the checker create no spans
	exporter := telemetry.StartAs(context.Background(), program, settings, telemetry.Host{ID: instance, Version: Version()}, metrics, warnings)
	return func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		if err := exporter.Shutdown(ctx); err != nil {
			log.Warn("final telemetry export failed", "error", err)
		}
	}
}

type warningSink struct{ log *slog.Logger }

func (s warningSink) Accept(_ string, _ hclog.Level, msg string, args ...any) {
	s.log.Warn(msg, args...)
}
