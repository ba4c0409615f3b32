package delivery

import "github.com/prometheus/client_golang/prometheus"

type metrics struct {
	live        prometheus.Gauge
	failures    prometheus.Counter
	transitions *prometheus.CounterVec
}

func newMetrics(reg prometheus.Registerer) *metrics {
	m := &metrics{
		live: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "dona_deployments_live", Help: "Deployments in progress across all hosts.",
		}),
		failures: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "dona_deployment_tick_failures_total", Help: "Deployment reconciliations that failed on a store error and are retried.",
		}),
		transitions: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "dona_deployment_transitions_total", Help: "Deployment transitions written by this host, by new state. A finished canary counts as a rollout transition.",
		}, []string{"state"}),
	}
	for p := Running; p <= Failed; p++ {
		m.transitions.WithLabelValues(p.String())
	}
	if reg != nil {
		reg.MustRegister(m.live, m.failures, m.transitions)
	}
	return m
}
