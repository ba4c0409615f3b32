package telemetry

import (
	"context"
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/grpc/stats"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// withConventions repeats the labels service and variant as dona.service and dona.variant, the
// attributes that callers export, so that one query finds the signals of both.
type withConventions struct{ prometheus.Gatherer }

// Gather implements prometheus.Gatherer.
func (g withConventions) Gather() ([]*dto.MetricFamily, error) {
	families, err := g.Gatherer.Gather()
	for _, family := range families {
		for _, m := range family.Metric {
			for _, label := range m.Label {
				if name := label.GetName(); name == "service" || name == "variant" {
					// The collector still uses the slice.
					m.Label = append(slices.Clip(m.Label), &dto.LabelPair{Name: new("dona." + name), Value: label.Value})
				}
			}
		}
	}
	return families, err
}

// maxServiceBytes keeps large requests, which have not been validated yet, out of spans.
const maxServiceBytes = 256

// serviceSpans adds dona.service to the span of a call whose request names a service.
type serviceSpans struct{ stats.Handler }

// HandleRPC implements stats.Handler.
func (h serviceSpans) HandleRPC(ctx context.Context, event stats.RPCStats) {
	if in, ok := event.(*stats.InPayload); ok {
		if service := serviceOf(in.Payload); service != "" && len(service) <= maxServiceBytes {
			trace.SpanFromContext(ctx).SetAttributes(attribute.String("dona.service", service))
		}
	}
	h.Handler.HandleRPC(ctx, event)
}

func serviceOf(request any) string {
	switch r := request.(type) {
	case interface{ GetService() string }:
		return r.GetService()
	case interface{ GetRule() *donav1.FlagRule }:
		return r.GetRule().GetService()
	}
	return ""
}
