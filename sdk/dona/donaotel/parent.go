package donaotel

import (
	"context"
	"strings"

	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"github.com/dodona-project/dodona/internal/ingress"
)

// inCallersTrace returns the context for the span and the metrics of a pick. An ingress reuses
// the context and the header of a request, so the result for one refers to neither.
func inCallersTrace(ctx context.Context) context.Context {
	header, _ := ingress.ForwardedHeader(ctx)
	if header == nil {
		return ctx
	}
	if span := trace.SpanFromContext(ctx); span.SpanContext().IsValid() {
		return trace.ContextWithSpan(context.Background(), span)
	}
	parents := header["Traceparent"]
	if len(parents) != 1 { // several are invalid
		return context.Background()
	}
	state := strings.Clone(strings.Join(header["Tracestate"], ",")) // the span keeps it
	return propagation.TraceContext{}.Extract(context.Background(), propagation.MapCarrier{"traceparent": parents[0], "tracestate": state})
}

// forwardNewTrace lets the endpoint and later attempts join a trace that an ingress has started. An
// unsampled one is not forwarded, because it would stop the endpoint from sampling the request.
func forwardNewTrace(request context.Context, span trace.Span) {
	header, unsent := ingress.ForwardedHeader(request)
	if unsent && span.SpanContext().IsSampled() {
		delete(header, "Tracestate") // it belongs to an invalid traceparent
		propagation.TraceContext{}.Inject(trace.ContextWithSpan(context.Background(), span), propagation.HeaderCarrier(header))
	}
}
