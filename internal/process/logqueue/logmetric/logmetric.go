// Package logmetric exports the number of dropped log lines to Prometheus, for the host, dona
// proxy, the gateway and the checker. It is separate from logqueue so that programs without
// metrics do not link the client library.
package logmetric

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/dodona-project/dodona/internal/process/logqueue"
)

// Collector returns the counter of lines that did not reach standard error.
func Collector() prometheus.Collector {
	return prometheus.NewCounterFunc(prometheus.CounterOpts{
		Name: "dona_log_dropped_total", Help: "Log lines lost because standard error was blocked or failed.",
	}, func() float64 { return float64(logqueue.StderrDropped()) })
}
