package proxy

import (
	"context"
	"math/rand/v2"
	"net/http"

	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"
)

// ensureTrace gives a request a valid traceparent, which may be all that its application propagates.
//
// No valid header leaves the sampling to the application: its default sampler follows the parent, so an
// unsampled one would switch tracing off. The flag is therefore the decision that the application makes
// for a new trace, of which it samples the given share.
func ensureTrace(header http.Header, sampledShare float64) {
	parent := propagation.TraceContext{}.Extract(context.Background(), propagation.HeaderCarrier(header))
	if trace.SpanContextFromContext(parent).IsValid() {
		return
	}
	flags := "00"
	if rand.Float64() < sampledShare {
		flags = "01"
	}
	header["Traceparent"] = []string{"00-" + newRequestID() + "-" + newRequestID()[:16] + "-" + flags}
	delete(header, "Tracestate") // it belongs to an invalid traceparent
}
