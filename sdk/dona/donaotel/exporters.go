package donaotel

import (
	"context"
	"fmt"

	"go.opentelemetry.io/otel/exporters/otlp/otlpmetric/otlpmetricgrpc"
	"go.opentelemetry.io/otel/exporters/otlp/otlpmetric/otlpmetrichttp"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"

	"github.com/dodona-project/dodona/internal/process/otelenv"
)

func tracerProvider(ctx context.Context, env *otelenv.Env) (_ *sdktrace.TracerProvider, err error) {
	var exporter sdktrace.SpanExporter
	switch {
	case len(env.Exporters(otelenv.Traces)) == 0:
		return sdktrace.NewTracerProvider(), nil
	case env.Protocol(otelenv.Traces) == "grpc":
		exporter, err = otlptracegrpc.New(ctx)
	default:
		exporter, err = otlptracehttp.New(ctx)
	}
	if err != nil {
		return nil, fmt.Errorf("export traces: %w", err)
	}
	return sdktrace.NewTracerProvider(sdktrace.WithBatcher(exporter)), nil
}

func meterProvider(ctx context.Context, env *otelenv.Env) (_ *sdkmetric.MeterProvider, err error) {
	var exporter sdkmetric.Exporter
	switch {
	case len(env.Exporters(otelenv.Metrics)) == 0:
		return sdkmetric.NewMeterProvider(), nil
	case env.Protocol(otelenv.Metrics) == "grpc":
		exporter, err = otlpmetricgrpc.New(ctx)
	default:
		exporter, err = otlpmetrichttp.New(ctx)
	}
	if err != nil {
		return nil, fmt.Errorf("export metrics: %w", err)
	}
	return sdkmetric.NewMeterProvider(sdkmetric.WithReader(sdkmetric.NewPeriodicReader(exporter))), nil
}
