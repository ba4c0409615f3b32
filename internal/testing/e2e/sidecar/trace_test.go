//go:build linux

package sidecar

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"go.opentelemetry.io/otel/propagation"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"

	"github.com/dodona-project/dodona/internal/testing/otlptest"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

// traced is an application with OpenTelemetry's SDK, which propagates only W3C Trace Context.
func traced(sampler sdktrace.Sampler, next string) http.HandlerFunc {
	tracer := sdktrace.NewTracerProvider(sdktrace.WithSampler(sdktrace.ParentBased(sampler))).Tracer("web")
	return func(w http.ResponseWriter, r *http.Request) {
		ctx, span := tracer.Start(propagation.TraceContext{}.Extract(r.Context(), propagation.HeaderCarrier(r.Header)), "page")
		defer span.End()
		out := propagation.MapCarrier{}
		propagation.TraceContext{}.Inject(ctx, out)
		_, _ = fmt.Fprint(w, get("http://"+next, "Traceparent", out["traceparent"]), " sampled=", span.IsRecording())
	}
}

func TestAnApplicationThatPropagatesOnlyTraceparentKeepsTheUser(t *testing.T) {
	s := newSystem(t)
	for _, variant := range []string{"v1", "v2"} {
		_, app := s.serveHTTP(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, variant) })
		s.start("register", "pay", "--variant %s --address %s", variant, app)
	}
	s.cluster.MustDona("flag set pay new --match", "@unit in kim -> v2")
	start := func(service string, sampler sdktrace.Sampler, variables ...string) string {
		local := s.Address()
		_, app := s.serveHTTP(traced(sampler, local))
		s.Export(variables...)
		s.secure(service, "--call pay="+local, app)
		url := "http://" + s.edge(service, "", "--unit-header X-User")
		s.awaitResponse(url, "200 200 v2", "X-User", "kim", "Traceparent", "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01")
		return url
	}

	url := start("web", sdktrace.AlwaysSample())
	for range 20 {
		s.expect(get(url, "X-User", "kim"), "200 200 v2 sampled=true")
	}
	s.expect(get(url, "X-User", "kim", "Traceparent", "00-"+strings.Repeat("0", 32)+"-00f067aa0ba902b7-00"), "200 200 v2 sampled=true")
	s.expect(get(url, "X-User", "kim", "Traceparent", "00-"+strings.Repeat("1", 32)+"-00f067aa0ba902b7-00"), "200 200 v2 sampled=false")

	url = start("frugal", sdktrace.TraceIDRatioBased(0.2), "OTEL_TRACES_SAMPLER=parentbased_traceidratio", "OTEL_TRACES_SAMPLER_ARG=0.2")
	responses := map[string]int{}
	for range 300 {
		responses[get(url, "X-User", "kim")]++
	}
	// The limits are six standard deviations away.
	sampled, unsampled := responses["200 200 v2 sampled=true"], responses["200 200 v2 sampled=false"]
	if sampled < 18 || sampled > 102 || sampled+unsampled != 300 {
		t.Errorf("a fifth should be sampled: %v", responses)
	}
}

func TestAnApplicationJoinsTheTraceThatTheProxyStarts(t *testing.T) {
	s := newSystem(t)
	_, app := s.serveHTTP(func(w http.ResponseWriter, r *http.Request) { _, _ = fmt.Fprint(w, r.Header["Traceparent"]) })
	s.start("register", "web", "--variant v1 --address %s", app)
	collector := otlptest.Listen(t)
	exporting := "OTEL_BSP_SCHEDULE_DELAY=10 OTEL_EXPORTER_OTLP_ENDPOINT=" + collector.URL

	url := "http://" + s.edge("web", exporting, "")
	s.awaitResponse(url, "200")
	seen := get(url)
	systest.Until(t, "the span in "+seen, func() bool {
		for _, span := range collector.Spans() {
			if seen == fmt.Sprintf("200 [00-%x-%x-01]", span.TraceId, span.SpanId) {
				return true
			}
		}
		return false
	})

	url = "http://" + s.edge("web", exporting+" OTEL_TRACES_SAMPLER=parentbased_always_off", "")
	s.awaitResponse(url, "200")
	s.expect(get(url), "200 []")
}
