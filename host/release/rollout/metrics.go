package rollout

import "github.com/prometheus/client_golang/prometheus"

type metrics struct {
	live        prometheus.Gauge
	alarms      prometheus.Gauge
	failures    prometheus.Counter
	transitions *prometheus.CounterVec
	evaluations *prometheus.CounterVec
}

func newMetrics(reg prometheus.Registerer) *metrics {
	m := &metrics{
		live: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "dona_rollouts_live", Help: "Rollouts in progress across all hosts.",
		}),
		alarms: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "dona_rollout_alarms", Help: "Services whose release has an alarm, including a notice.",
		}),
		failures: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "dona_rollout_tick_failures_total", Help: "Rollout reconciliations that failed on a store error and are retried.",
		}),
		transitions: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "dona_rollout_transitions_total", Help: "Rollout transitions written by this host, by event.",
		}, []string{"event"}),
		evaluations: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "dona_rollout_evaluations_total", Help: "Analysis queries evaluated by this host, by verdict.",
		}, []string{"verdict"}),
	}
	for _, e := range []Event{Started, Stepped, Held, Resumed, WasPaused, Promote, Rollback, WasAborted, Replaced} {
		m.transitions.WithLabelValues(string(e))
	}
	for _, verdict := range []string{"pass", "breach", "missing", "error"} {
		m.evaluations.WithLabelValues(verdict)
	}
	if reg != nil {
		reg.MustRegister(m.live, m.alarms, m.failures, m.transitions, m.evaluations)
	}
	return m
}
