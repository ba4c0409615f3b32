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
	header := ingress.InboundHeader(ctx)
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
