package snapshot

import "github.com/prometheus/client_golang/prometheus"

type metrics struct {
	fullEncodings      prometheus.Counter
	deltaEncodings     prometheus.Counter
	unchangedEncodings prometheus.Counter
	published          prometheus.Counter
	failures           prometheus.Counter
	rewinds            prometheus.Counter
	cut                prometheus.Counter
	watchers           prometheus.Gauge
	feeds              prometheus.Gauge
}

func newMetrics(reg prometheus.Registerer) (*metrics, error) {
	counter := func(name, help string) prometheus.Counter {
		return prometheus.NewCounter(prometheus.CounterOpts{Namespace: "dona", Subsystem: "snapshot", Name: name, Help: help})
	}
	gauge := func(name, help string) prometheus.Gauge {
		return prometheus.NewGauge(prometheus.GaugeOpts{Namespace: "dona", Subsystem: "snapshot", Name: name, Help: help})
	}
	encodings := prometheus.NewCounterVec(prometheus.CounterOpts{
		Namespace: "dona", Subsystem: "snapshot", Name: "encodings_total",
		Help: "Snapshot frames encoded, by form. Each frame is encoded once and shared by all watchers.",
	}, []string{"form"})
	m := &metrics{
		fullEncodings:      encodings.WithLabelValues("full"),
		deltaEncodings:     encodings.WithLabelValues("delta"),
		unchangedEncodings: encodings.WithLabelValues("unchanged"),
		published:          counter("published_total", "Snapshot versions published."),
		failures:           counter("failures_total", "Failed store reads, snapshot builds, encodings and delta computations."),
		rewinds:            counter("rewinds_total", "Times the store was found to be behind a published snapshot version."),
		cut:                counter("cut_total", "Watch streams closed because a send timed out."),
		watchers:           gauge("watchers", "Open watch streams."),
		feeds:              gauge("feeds", "Services with a cached snapshot."),
	}
	if reg == nil {
		return m, nil
	}
	for _, c := range []prometheus.Collector{encodings, m.published, m.failures, m.rewinds, m.cut, m.watchers, m.feeds} {
		if err := reg.Register(c); err != nil {
			return nil, err
		}
	}
	return m, nil
}
