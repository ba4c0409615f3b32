// Package otelenv interprets the OTEL_* variables that select exporters, for the servers
// and the SDK. Values are case-insensitive, and unsupported ones are ignored with a
// warning.
package otelenv

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

// The signals, as they appear in variable names.
const (
	Traces  = "TRACES"
	Metrics = "METRICS"
)

// Env reads variables through Get and collects warnings about them.
type Env struct {
	Get      func(name string) string
	Warnings []string
}

// Disabled reports whether all export is switched off.
func (e *Env) Disabled() bool {
	return slices.Contains(e.values("OTEL_SDK_DISABLED", "true", "false"), "true")
}

// Exporters returns the selected exporters of a signal among otlp, which is the
// default, and others.
func (e *Env) Exporters(signal string, others ...string) []string {
	names := e.values("OTEL_"+signal+"_EXPORTER", append([]string{"none", "otlp"}, others...)...)
	switch {
	case len(names) == 0:
		return []string{"otlp"}
	case slices.Contains(names, "none"):
		return nil
	}
	return names
}

// Selected is Exporters for a program that sends nothing by default: otlp requires an endpoint.
func (e *Env) Selected(signal string, others ...string) []string {
	if e.Disabled() {
		return nil
	}
	names := e.Exporters(signal, others...)
	if e.HasEndpoint(signal) {
		return names
	}
	if variable := "OTEL_" + signal + "_EXPORTER"; strings.Contains(strings.ToLower(e.Get(variable)), "otlp") {
		e.Warnings = appendNew(e.Warnings, "ignoring otlp in "+variable+" because OTEL_EXPORTER_OTLP_ENDPOINT is not set")
	}
	return slices.DeleteFunc(names, func(name string) bool { return name == "otlp" })
}

// HasEndpoint reports whether a variable names an OTLP collector for a signal.
func (e *Env) HasEndpoint(signal string) bool {
	return e.Get("OTEL_EXPORTER_OTLP_ENDPOINT") != "" || e.Get("OTEL_EXPORTER_OTLP_"+signal+"_ENDPOINT") != ""
}

// Protocol returns the OTLP protocol of a signal: grpc or http/protobuf. The default is grpc, except
// on the standard port for HTTP. A receiver of http/json also accepts http/protobuf.
func (e *Env) Protocol(signal string) string {
	for _, name := range []string{"OTEL_EXPORTER_OTLP_" + signal + "_PROTOCOL", "OTEL_EXPORTER_OTLP_PROTOCOL"} {
		if values := e.values(name, "grpc", "http/protobuf", "http/json"); len(values) > 0 {
			return strings.Replace(values[0], "json", "protobuf", 1)
		}
	}
	endpoint := cmp.Or(e.Get("OTEL_EXPORTER_OTLP_"+signal+"_ENDPOINT"), e.Get("OTEL_EXPORTER_OTLP_ENDPOINT"))
	if collector, err := url.Parse(strings.TrimSpace(endpoint)); err == nil && collector.Port() == "4318" {
		return "http/protobuf"
	}
	return "grpc"
}

// SampledShare returns the share of new traces that OTEL_TRACES_SAMPLER samples. It is unknown for
// a sampler that asks a server, such as jaeger_remote.
func (e *Env) SampledShare() (share float64, known bool) {
	sampler := strings.ToLower(strings.TrimSpace(e.Get("OTEL_TRACES_SAMPLER")))
	switch strings.TrimPrefix(sampler, "parentbased_") {
	case "", "always_on":
		return 1, true
	case "always_off":
		return 0, true
	case "traceidratio":
		share, err := strconv.ParseFloat(strings.TrimSpace(e.Get("OTEL_TRACES_SAMPLER_ARG")), 64)
		if err != nil || share < 0 || share > 1 {
			return 1, true // as the specification requires
		}
		return share, true
	}
	return 0, false
}

// values returns the distinct supported items of a comma-separated variable.
func (e *Env) values(name string, supported ...string) (values []string) {
	for value := range strings.FieldsSeq(strings.ToLower(strings.ReplaceAll(e.Get(name), ",", " "))) {
		if slices.Contains(supported, value) {
			values = appendNew(values, value)
		} else {
			e.Warnings = appendNew(e.Warnings, fmt.Sprintf("ignoring %.40q in %s; supported: %s", value, name, strings.Join(supported, ", ")))
		}
	}
	return values
}

func appendNew(list []string, item string) []string {
	if slices.Contains(list, item) {
		return list
	}
	return append(list, item)
}
