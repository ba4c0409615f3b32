// Package otlp creates OpenTelemetry providers that export over OTLP, as the standard OTEL_*
// variables specify. Package donaotel and the CLI's long-running commands call it. Unlike package
// telemetry it links no other exporters, because a dona process runs beside every instance.
package otlp

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"go.opentelemetry.io/otel/exporters/otlp/otlpmetric/otlpmetricgrpc"
	"go.opentelemetry.io/otel/exporters/otlp/otlpmetric/otlpmetrichttp"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/metric"
	metricnoop "go.opentelemetry.io/otel/metric/noop"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"
	tracenoop "go.opentelemetry.io/otel/trace/noop"

	"github.com/dodona-project/dodona/internal/process/otelenv"
)

// Config selects the signals to export, and says who exports them.
type Config struct {
	Traces, Metrics bool
	Resource        *resource.Resource
}

// Providers export until Shutdown. That of a signal that is not exported does nothing.
type Providers struct {
	Traces  trace.TracerProvider
	Metrics metric.MeterProvider

	shutdown []func(context.Context) error
}

// Start does not wait for a collector. Queues are bounded, and what cannot be sent is dropped.
func Start(ctx context.Context, env *otelenv.Env, c Config) (*Providers, error) {
	p := &Providers{Traces: tracenoop.NewTracerProvider(), Metrics: metricnoop.NewMeterProvider()}
	if c.Traces {
		exporter, err := spanExporter(ctx, env)
		if err != nil {
			return nil, fmt.Errorf("export traces: %w", err)
		}
		traces := sdktrace.NewTracerProvider(sdktrace.WithBatcher(exporter), sdktrace.WithResource(c.Resource))
		p.Traces, p.shutdown = traces, append(p.shutdown, traces.Shutdown)
	}
	if c.Metrics {
		exporter, err := metricExporter(ctx, env)
		if err != nil {
			return nil, errors.Join(fmt.Errorf("export metrics: %w", err), p.Shutdown(ctx))
		}
		metrics := sdkmetric.NewMeterProvider(sdkmetric.WithReader(sdkmetric.NewPeriodicReader(exporter)), sdkmetric.WithResource(c.Resource))
		p.Metrics, p.shutdown = metrics, append(p.shutdown, metrics.Shutdown)
	}
	return p, nil
}

func spanExporter(ctx context.Context, env *otelenv.Env) (sdktrace.SpanExporter, error) {
	if env.Protocol(otelenv.Traces) == "grpc" {
		return otlptracegrpc.New(ctx)
	}
	return otlptracehttp.New(ctx)
}

func metricExporter(ctx context.Context, env *otelenv.Env) (sdkmetric.Exporter, error) {
	if env.Protocol(otelenv.Metrics) == "grpc" {
		return otlpmetricgrpc.New(ctx)
	}
	return otlpmetrichttp.New(ctx)
}

// Shutdown flushes the signals concurrently, for as long as ctx allows, and stops the exporters.
func (p *Providers) Shutdown(ctx context.Context) error {
	errs := make([]error, len(p.shutdown))
	var all sync.WaitGroup
	for i, f := range p.shutdown {
		all.Go(func() { errs[i] = f(ctx) })
	}
	all.Wait()
	return errors.Join(errs...)
}
