package healthcheck

import "github.com/prometheus/client_golang/prometheus"

type metrics struct {
	observations *prometheus.CounterVec
	refused      *prometheus.CounterVec
	moves        *prometheus.CounterVec
	expired      prometheus.Counter
	failures     prometheus.Counter
	scopes       prometheus.Gauge
	alarms       prometheus.Gauge
	inFlight     prometheus.Gauge
	overdue      prometheus.Histogram
}

func newMetrics(reg prometheus.Registerer) *metrics {
	counter := func(name, help string) prometheus.Counter {
		return prometheus.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	}
	vec := func(name, label, help string) *prometheus.CounterVec {
		return prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, []string{label})
	}
	gauge := func(name, help string) prometheus.Gauge {
		return prometheus.NewGauge(prometheus.GaugeOpts{Name: name, Help: help})
	}
	m := &metrics{
		observations: vec("dona_check_observations_total", "result", "Observations accepted by this host, by result."),
		refused:      vec("dona_check_refused_total", "reason", "Rejected observations, by reason: gone, overtaken, foreign, proxy, level, target, bad result."),
		moves:        vec("dona_check_moves_total", "to", "Targets ejected or restored by this host."),
		expired:      counter("dona_check_leases_expired_total", "Tasks reassigned after their lease expired."),
		failures:     counter("dona_check_failures_total", "Reconciliations, claims and reports retried after a store error."),
		scopes:       gauge("dona_check_scopes", "Services and upstream check levels being checked."),
		alarms:       gauge("dona_check_alarms", "Services and upstream check levels with suspended ejection or an unavailable probe."),
		inFlight:     gauge("dona_check_inflight", "Checks in flight on this host's checker."),
		overdue: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "dona_check_overdue_seconds", Help: "Delay between a task becoming due and being claimed.",
			Buckets: []float64{0.01, 0.1, 0.5, 1, 5, 10, 30, 60, 300},
		}),
	}
	// Both directions exist before the first target moves, and so do the results.
	for _, to := range []string{"out", "back"} {
		m.moves.WithLabelValues(to)
	}
	for _, word := range results {
		m.observations.WithLabelValues(word)
	}
	for _, reason := range []string{refusedGone, refusedOvertaken, refusedForeign, refusedProxy, refusedLevel, refusedTarget, refusedResult} {
		m.refused.WithLabelValues(reason)
	}
	if reg != nil {
		reg.MustRegister(m.observations, m.refused, m.moves, m.expired, m.failures, m.scopes, m.alarms, m.inFlight, m.overdue)
	}
	return m
}
