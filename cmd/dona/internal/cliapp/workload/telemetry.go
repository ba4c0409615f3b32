package workload

import (
	"context"
	"crypto/rand"
	"log/slog"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/sdk/resource"
	"golang.org/x/time/rate"

	"github.com/dodona-project/dodona/internal/process/otelenv"
	"github.com/dodona-project/dodona/internal/process/otlp"
	"github.com/dodona-project/dodona/sdk/dona"
	"github.com/dodona-project/dodona/sdk/dona/donaotel"
)

const (
	// flushTimeout is how long an unavailable collector delays the exit.
	flushTimeout = time.Second
	// exportErrorInterval limits the log, because an unavailable collector fails every batch.
	exportErrorInterval = 10 * time.Minute
)

// telemetry exports a client's decisions over OTLP. It never stops the command: problems are logged.
type telemetry struct {
	observer  dona.Observer
	providers *otlp.Providers
	log       *slog.Logger
}

// startTelemetry returns nil unless the OTEL_* variables name a collector. Without one it logs
// nothing either, because the variables may be meant only for the command that dona runs.
func startTelemetry(ctx context.Context, getenv func(string) string, service string, log *slog.Logger) *telemetry {
	env := &otelenv.Env{Get: getenv}
	exports := func(signal string) bool { return env.HasEndpoint(signal) && len(env.Selected(signal)) > 0 }
	config := otlp.Config{Traces: exports(otelenv.Traces), Metrics: exports(otelenv.Metrics)}
	if !config.Traces && !config.Metrics {
		return nil
	}
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) { log.Warn("ignoring an invalid OTEL_* value", "error", err) }))
	defer logExportErrors(log)
	var err error
	config.Resource, err = resource.New(ctx, resource.WithTelemetrySDK(), resource.WithAttributes(
		attribute.String("service.name", service),
		attribute.String("service.instance.id", rand.Text()), // or the metrics of a service's instances would collide
	), resource.WithFromEnv()) // the environment takes precedence
	if err != nil {
		log.Warn("ignoring part of OTEL_RESOURCE_ATTRIBUTES", "error", err)
	}
	t := &telemetry{log: log}
	t.providers, err = otlp.Start(ctx, env, config)
	for _, warning := range env.Warnings {
		log.Warn(warning)
	}
	if err != nil {
		log.Warn("cannot export telemetry", "error", err)
		return nil
	}
	if t.observer, err = donaotel.NewObserver(t.providers.Traces, t.providers.Metrics); err != nil {
		log.Warn("cannot export telemetry", "error", err)
	}
	return t
}

func logExportErrors(log *slog.Logger) {
	limit := &rate.Sometimes{Interval: exportErrorInterval}
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) {
		limit.Do(func() {
			log.Warn("telemetry export failed; check OTEL_EXPORTER_OTLP_ENDPOINT and OTEL_EXPORTER_OTLP_PROTOCOL", "error", err)
		})
	}))
}

// close sends what is left, within flushTimeout.
func (t *telemetry) close() {
	ctx, cancel := context.WithTimeout(context.Background(), flushTimeout)
	defer cancel()
	if err := t.providers.Shutdown(ctx); err != nil {
		t.log.Warn("final telemetry export failed", "error", err)
	}
}
