// Package donaotel exports a client's decisions as OpenTelemetry traces and metrics. Call
// [Start] and pass [Telemetry.Option] to dona.Dial. If your program already sets up
// OpenTelemetry, use [NewObserver] instead.
//
//	telemetry, err := donaotel.Start(ctx)
//	defer telemetry.Shutdown(ctx)
//	client, err := dona.Dial(ctx, target, telemetry.Option())
//
// Each pick is a span named dona.call, a child of the context's span. In a dona.Ingress whose
// requests have no span, the parent is the one in the traceparent header. Without that, the ingress
// forwards the new trace if it is sampled. The attributes are:
//
//	dona.service         the service
//	dona.variant         the endpoint's variant
//	dona.decision        the dona.Kind, such as flag_targeting, weight or denied
//	dona.flag            the deciding flag
//	dona.config.version  the snapshot version
//	dona.region          the endpoint's region
//	dona.endpoint        the endpoint's ID; see also server.address and server.port
//	dona.stale           true if the client is not in sync with any host
//	dona.code            the call's status
//	dona.unused          true if the pick was canceled or abandoned
//
// Each evaluated flag adds a feature_flag.evaluation event that follows the semantic
// conventions; feature_flag.context.id is the SHA-256 of the unit. Service.Flag adds the event
// to the context's span.
//
// The counter dona.decisions has the attributes service, variant, decision, flag and region.
// The histogram dona.call.duration, in seconds, has service, variant, region and success, and
// omits unused picks. All these attribute names have the prefix "dona.".
package donaotel

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strconv"
	"strings"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/sdk/resource"
	"go.opentelemetry.io/otel/trace"

	"github.com/dodona-project/dodona/internal/process/otelenv"
	"github.com/dodona-project/dodona/internal/process/otlp"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

// scope names this package as the source of spans and metrics.
const scope = "github.com/dodona-project/dodona/sdk/dona/donaotel"

// Telemetry owns the exporters that [Start] creates.
type Telemetry struct {
	observer  dona.Observer // nil = switched off
	providers otlp.Providers
}

// Start exports over OTLP (gRPC or HTTP), configured by the standard environment variables:
// OTEL_EXPORTER_OTLP_*, OTEL_SERVICE_NAME, OTEL_RESOURCE_ATTRIBUTES and OTEL_SDK_DISABLED. It
// does not wait for a collector, and spans are dropped while there is none. Unsupported values
// are ignored and reported to OpenTelemetry's error handler.
func Start(ctx context.Context) (*Telemetry, error) {
	env := &otelenv.Env{Get: os.Getenv}
	if env.Disabled() {
		return &Telemetry{}, nil
	}
	providers, err := otlp.Start(ctx, env, otlp.Config{
		Traces: len(env.Exporters(otelenv.Traces)) > 0, Metrics: len(env.Exporters(otelenv.Metrics)) > 0, Resource: resource.Default(),
	})
	if err != nil {
		return nil, err
	}
	for _, warning := range env.Warnings {
		otel.Handle(errors.New(warning))
	}
	t := &Telemetry{providers: *providers}
	if t.observer, err = NewObserver(providers.Traces, providers.Metrics); err != nil {
		return nil, errors.Join(err, t.Shutdown(ctx))
	}
	return t, nil
}

// Option returns the option for [dona.Dial] that enables telemetry for a client.
func (t *Telemetry) Option() dona.Option { return dona.WithObserver(t.observer) }

// Shutdown flushes pending data, for as long as ctx allows, and stops the exporters.
func (t *Telemetry) Shutdown(ctx context.Context) error { return t.providers.Shutdown(ctx) }

type observer struct {
	tracer    trace.Tracer
	decisions metric.Int64Counter
	durations metric.Float64Histogram
}

// NewObserver returns an observer for [dona.WithObserver] that records to your own providers.
func NewObserver(traces trace.TracerProvider, metrics metric.MeterProvider) (dona.Observer, error) {
	meter := metrics.Meter(scope)
	decisions, err := meter.Int64Counter("dona.decisions", metric.WithUnit("{decision}"),
		metric.WithDescription("Routing decisions by kind and result."))
	if err != nil {
		return nil, fmt.Errorf("metric dona.decisions: %w", err)
	}
	durations, err := meter.Float64Histogram("dona.call.duration", metric.WithUnit("s"),
		metric.WithDescription("Duration of completed calls, measured by the caller."),
		metric.WithExplicitBucketBoundaries(0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10))
	if err != nil {
		return nil, fmt.Errorf("metric dona.call.duration: %w", err)
	}
	return &observer{tracer: traces.Tracer(scope), decisions: decisions, durations: durations}, nil
}

func (ob *observer) Decided(request context.Context, o dona.Observation) func(dona.Outcome, bool) {
	ctx := inCallersTrace(request)
	d := &o.Decision
	place := []attribute.KeyValue{attribute.String("dona.service", o.Service)}
	if o.Err == nil {
		place = append(place, attribute.String("dona.variant", d.Variant))
		if o.Endpoint.Region != "" {
			place = append(place, attribute.String("dona.region", o.Endpoint.Region))
		}
	}
	decided := append(place[:len(place):len(place)], attribute.String("dona.decision", d.Kind.String()))
	if d.Flag != "" {
		decided = append(decided, attribute.String("dona.flag", d.Flag))
	}
	ob.decisions.Add(ctx, 1, metric.WithAttributes(decided...))

	_, span := ob.tracer.Start(ctx, "dona.call", trace.WithAttributes(decided...),
		trace.WithAttributes(attribute.Int64("dona.config.version", int64(d.ConfigVersion)), attribute.Bool("dona.stale", d.Stale)))
	for _, f := range o.Flags {
		evaluated(span, o.Service, d.ConfigVersion, o.UnitDigest, f)
	}
	if o.Err != nil {
		span.SetStatus(codes.Error, o.Err.Error())
		span.End()
		return nil
	}
	if !trace.SpanContextFromContext(ctx).IsValid() {
		forwardNewTrace(request, span)
	}
	span.SetAttributes(attribute.String("dona.endpoint", o.Endpoint.ID))
	if host, port, err := net.SplitHostPort(o.Endpoint.Address); err == nil {
		span.SetAttributes(attribute.String("server.address", host))
		if n, err := strconv.Atoi(port); err == nil {
			span.SetAttributes(attribute.Int("server.port", n))
		}
	}
	return func(out dona.Outcome, used bool) {
		defer span.End()
		if !used {
			span.SetAttributes(attribute.Bool("dona.unused", true))
			return
		}
		if out.Code != "" {
			span.SetAttributes(attribute.String("dona.code", out.Code))
		}
		if !out.Success {
			span.SetStatus(codes.Error, out.Code)
		}
		if out.Latency > 0 {
			ob.durations.Record(ctx, out.Latency.Seconds(), metric.WithAttributes(append(place, attribute.Bool("dona.success", out.Success))...))
		}
	}
}

func (ob *observer) Evaluated(ctx context.Context, service string, version uint64, unit string, f dona.FlagGave) {
	evaluated(trace.SpanFromContext(ctx), service, version, unit, f)
}

// evaluated adds the event of one flag to a span.
func evaluated(span trace.Span, service string, version uint64, unit string, f dona.FlagGave) {
	if !span.IsRecording() {
		return
	}
	a := []attribute.KeyValue{
		attribute.String("feature_flag.key", f.Flag),
		attribute.String("feature_flag.provider.name", "dona"),
		attribute.String("feature_flag.set.id", service),
		attribute.String("feature_flag.version", strconv.FormatUint(version, 10)),
		attribute.String("feature_flag.result.reason", strings.ToLower(strings.TrimPrefix(f.Reason.String(), "REASON_"))),
	}
	if f.Variant != "" {
		a = append(a, attribute.String("feature_flag.result.variant", f.Variant))
	}
	if f.Reason == donav1.Reason_REASON_ERROR {
		a = append(a, attribute.String("error.type", "general"))
	}
	if unit != "" {
		a = append(a, attribute.String("feature_flag.context.id", unit))
	}
	span.AddEvent("feature_flag.evaluation", trace.WithAttributes(a...))
}
