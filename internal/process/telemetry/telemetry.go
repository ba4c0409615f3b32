// Package telemetry exports a server's calls and Prometheus metrics through OpenTelemetry, as
// the standard OTEL_* variables specify. Nothing is exported by default. The host, the gateway
// and the checker call it.
//
// Telemetry never stops or blocks a server: invalid settings are logged and ignored,
// queues are bounded, and data that cannot be sent is dropped.
package telemetry

import (
	"context"
	"errors"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"
	bridge "go.opentelemetry.io/contrib/bridges/prometheus"
	"go.opentelemetry.io/contrib/exporters/autoexport"
	"go.opentelemetry.io/contrib/instrumentation/google.golang.org/grpc/otelgrpc"
	"go.opentelemetry.io/contrib/instrumentation/google.golang.org/grpc/otelgrpc/filters"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric/noop"
	"go.opentelemetry.io/otel/propagation"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"google.golang.org/grpc/stats"

	"github.com/dodona-project/dodona/internal/process/otelenv"
)

// Host says who exports.
type Host struct{ ID, Version string }

// Exporter sends until Shutdown. The zero Exporter sends nothing.
type Exporter struct {
	// Calls makes a span of each call of a server; nil when there are no traces.
	Calls stats.Handler

	shutdown []func(context.Context) error
}

// Start is [StartAs] for dona-host. The error is always nil.
func Start(ctx context.Context, s Settings, host Host, metrics prometheus.Gatherer, log hclog.Logger) (*Exporter, error) {
	return StartAs(ctx, "dona-host", s, host, metrics, log), nil
}

// StartAs begins to export under a default service name, without waiting for a
// collector. It makes log the process-wide destination of OpenTelemetry's errors.
func StartAs(ctx context.Context, name string, s Settings, host Host, metrics prometheus.Gatherer, log hclog.Logger) *Exporter {
	e, env := &Exporter{}, &otelenv.Env{Get: os.Getenv}
	spans := build(env, otelenv.Traces, s.Traces, func() (sdktrace.SpanExporter, error) { return autoexport.NewSpanExporter(ctx) })
	readers := build(env, otelenv.Metrics, s.Metrics, func() (sdkmetric.Reader, error) {
		autoexport.WithFallbackMetricProducer(func(context.Context) (sdkmetric.Producer, error) {
			return bridge.NewMetricProducer(bridge.WithGatherer(withConventions{metrics})), nil
		})
		defer autoexport.WithFallbackMetricProducer(nil)
		return autoexport.NewMetricReader(ctx)
	})
	for _, warning := range env.Warnings {
		log.Warn(warning)
	}
	const temporality = "OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE"
	if want := strings.TrimSpace(env.Get(temporality)); len(readers) > 0 && want != "" && !strings.EqualFold(want, "cumulative") {
		log.Warn("ignoring " + temporality + ": sums and histograms are always cumulative; convert them with the collector's cumulativetodelta processor")
	}
	if len(spans)+len(readers) == 0 {
		return e
	}
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) { log.Warn("ignoring an invalid OTEL_* value", "error", err) }))
	defer otel.SetErrorHandler(&said{log: log})
	who, err := resource.New(ctx, resource.WithTelemetrySDK(), resource.WithAttributes(
		attribute.String("service.name", name), attribute.String("service.version", host.Version),
		attribute.String("service.instance.id", host.ID),
	), resource.WithFromEnv()) // the environment takes precedence
	if err != nil {
		log.Warn("ignoring part of OTEL_RESOURCE_ATTRIBUTES", "error", err)
	}
	if len(spans) > 0 {
		e.traceCalls(spans, who)
	}
	for _, reader := range readers {
		e.shutdown = append(e.shutdown, sdkmetric.NewMeterProvider(sdkmetric.WithReader(reader), sdkmetric.WithResource(who)).Shutdown)
	}
	return e
}

func (e *Exporter) traceCalls(exporters []sdktrace.SpanExporter, who *resource.Resource) {
	options := []sdktrace.TracerProviderOption{sdktrace.WithResource(who)}
	for _, exporter := range exporters {
		options = append(options, sdktrace.WithBatcher(exporter))
	}
	traces := sdktrace.NewTracerProvider(options...)
	e.shutdown = append(e.shutdown, func(ctx context.Context) error {
		err := traces.Shutdown(ctx)
		if ctx.Err() != nil { // abort exports in flight
			for _, exporter := range exporters {
				_ = exporter.Shutdown(ctx)
			}
		}
		return err
	})
	e.Calls = serviceSpans{otelgrpc.NewServerHandler(
		otelgrpc.WithTracerProvider(traces), otelgrpc.WithPropagators(propagation.TraceContext{}),
		otelgrpc.WithMeterProvider(noop.NewMeterProvider()), // calls are among the host's own metrics
		otelgrpc.WithFilter(filters.Not(filters.HealthCheck())),
	)}
}

// Shutdown sends what was not sent yet, all at once and until ctx ends, and stops.
func (e *Exporter) Shutdown(ctx context.Context) error {
	errs := make([]error, len(e.shutdown))
	var all sync.WaitGroup
	for i, f := range e.shutdown {
		all.Go(func() { errs[i] = f(ctx) })
	}
	all.Wait()
	return errors.Join(errs...)
}

// said logs what OpenTelemetry has to say, at most once in saidPause: a receiver that
// is away fails every batch.
type said struct {
	log hclog.Logger

	mu   sync.Mutex
	at   time.Time
	more int // since at
}

const saidPause = 10 * time.Second

// Handle implements otel.ErrorHandler.
func (s *said) Handle(err error) {
	s.mu.Lock()
	now := time.Now()
	if !s.at.IsZero() && now.Sub(s.at) < saidPause {
		s.more++
		s.mu.Unlock()
		return
	}
	more := s.more
	s.at, s.more = now, 0
	s.mu.Unlock()
	s.log.Warn("telemetry export failed", "error", err, "more_like_it", more)
}
