package telemetry

import (
	"os"
	"slices"
	"sync"

	"github.com/dodona-project/dodona/internal/process/otelenv"
)

// Settings select the signals to export.
type Settings struct{ Traces, Metrics bool }

// Read derives the settings from the standard variables. The error is always nil:
// [Start] logs unsupported values instead.
func Read(get func(name string) string) (Settings, error) {
	env := &otelenv.Env{Get: get}
	return Settings{Traces: len(selected(env, otelenv.Traces)) > 0, Metrics: len(selected(env, otelenv.Metrics)) > 0}, nil
}

// selected lists the exporters of a signal. OTLP requires an endpoint, so that a server
// sends nothing by default.
func selected(env *otelenv.Env, signal string) []string {
	others := []string{"console"}
	if signal == otelenv.Metrics {
		others = append(others, "prometheus")
	}
	names := env.Selected(signal, others...)
	if i := slices.Index(names, "prometheus"); i >= 0 { // that exporter drops bridged metrics
		names = slices.Delete(names, i, i+1)
		env.Warnings = append(env.Warnings, "prometheus in OTEL_METRICS_EXPORTER opens no extra listener; scrape this program's own /metrics")
	}
	return names
}

// autoexportMu guards the variables that build overrides, and autoexport's global
// metric producer.
var autoexportMu sync.Mutex

// build calls create once for each exporter of a signal. Autoexport takes its choices
// only from the process environment, accepts one lower-case name and defaults to
// HTTP, so the variables are normalized for the duration of each call.
func build[T any](env *otelenv.Env, signal string, enabled bool, create func() (T, error)) (exporters []T) {
	autoexportMu.Lock()
	defer autoexportMu.Unlock()
	names, protocol := selected(env, signal), env.Protocol(signal)
	if !enabled {
		return nil
	}
	if len(names) == 0 { // the settings do not come from Read
		names = []string{"otlp"}
	}
	defer override("OTEL_EXPORTER_OTLP_"+signal+"_PROTOCOL", protocol)()
	defer override("OTEL_METRICS_PRODUCERS", "")() // any value would replace the server's metrics
	for _, name := range names {
		restore := override("OTEL_"+signal+"_EXPORTER", name)
		if exporter, err := create(); err != nil {
			env.Warnings = append(env.Warnings, "cannot start "+name+" in OTEL_"+signal+"_EXPORTER: "+err.Error())
		} else {
			exporters = append(exporters, exporter)
		}
		restore()
	}
	return exporters
}

func override(name, value string) (restore func()) {
	old, had := os.LookupEnv(name)
	_ = os.Setenv(name, value)
	if had {
		return func() { _ = os.Setenv(name, old) }
	}
	return func() { _ = os.Unsetenv(name) }
}
