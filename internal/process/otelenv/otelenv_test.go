package otelenv

import "testing"

func envOf(variables map[string]string) *Env {
	return &Env{Get: func(name string) string { return variables[name] }}
}

func TestProtocol(t *testing.T) {
	for _, c := range []struct{ endpoint, tracesEndpoint, protocol, want string }{
		{"http://collector:4317", "", "", "grpc"},
		{"https://collector", "", "", "grpc"},
		{"http://127.0.0.1:4318", "", "", "http/protobuf"},
		{"http://[::1]:4318/", "", "", "http/protobuf"},
		{"http://collector:4317", "http://collector:4318/v1/traces", "", "http/protobuf"},
		{"http://collector:4318", "http://collector:4317", "", "grpc"},
		{"http://collector:4318", "", "grpc", "grpc"},
		{"https://collector", "", "HTTP/json", "http/protobuf"},
	} {
		env := envOf(map[string]string{
			"OTEL_EXPORTER_OTLP_ENDPOINT": c.endpoint, "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT": c.tracesEndpoint, "OTEL_EXPORTER_OTLP_PROTOCOL": c.protocol,
		})
		if got := env.Protocol(Traces); got != c.want || len(env.Warnings) > 0 {
			t.Errorf("%+v: got %s, and the warnings %q", c, got, env.Warnings)
		}
	}
}

func TestSampledShare(t *testing.T) {
	for _, c := range []struct {
		sampler, argument string
		share             float64
		known             bool
	}{
		{"", "0.5", 1, true},
		{"parentbased_always_off", "", 0, true},
		{"ParentBased_TraceIDRatio", "0.25", 0.25, true},
		{"traceidratio", "many", 1, true},
		{"parentbased_jaeger_remote", "", 0, false},
	} {
		share, known := envOf(map[string]string{"OTEL_TRACES_SAMPLER": c.sampler, "OTEL_TRACES_SAMPLER_ARG": c.argument}).SampledShare()
		if share != c.share || known != c.known {
			t.Errorf("%+v: got %v, %t", c, share, known)
		}
	}
}
