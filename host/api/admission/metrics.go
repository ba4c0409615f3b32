package admission

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/status"
)

type metrics struct {
	calls   *prometheus.CounterVec
	seconds *prometheus.HistogramVec
	panics  prometheus.Counter

	connections prometheus.Gauge
	rejected    *prometheus.CounterVec
	shed        prometheus.Counter
}

func newMetrics(reg prometheus.Registerer) (*metrics, error) {
	m := &metrics{
		calls: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "dona_rpc_total", Help: "Completed calls, by method and gRPC code. Streams are counted when they close.",
		}, []string{"method", "code"}),
		seconds: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "dona_rpc_seconds", Help: "Call duration, by method. For streams, the lifetime of the stream.",
			Buckets: []float64{.0005, .001, .0025, .005, .01, .025, .05, .1, .25, 1, 10, 60, 600},
		}, []string{"method"}),
		panics: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "dona_rpc_panics_total", Help: "Panics recovered in call handlers.",
		}),
		connections: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "dona_grpc_connections", Help: "Open gRPC connections, including handshakes in progress. Always 0 in dev mode.",
		}),
		rejected: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "dona_grpc_connections_refused_total", Help: "Rejected connections, by reason: handshake (no valid identity), full, peer_full.",
		}, []string{"reason"}),
		shed: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "dona_rpc_shed_total", Help: "Calls rejected because of memory pressure.",
		}),
	}
	for _, reason := range []string{"handshake", "full", "peer_full"} {
		m.rejected.WithLabelValues(reason)
	}
	if reg == nil {
		return m, nil
	}
	for _, c := range []prometheus.Collector{m.calls, m.seconds, m.panics, m.connections, m.rejected, m.shed} {
		if err := reg.Register(c); err != nil {
			return nil, err
		}
	}
	return m, nil
}

// observe counts a call. Methods come from the registered services, so their
// number is bounded.
func (m *metrics) observe(method string, err error, took time.Duration) {
	m.calls.WithLabelValues(method, status.Code(err).String()).Inc()
	m.seconds.WithLabelValues(method).Observe(took.Seconds())
}
