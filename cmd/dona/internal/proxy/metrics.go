package proxy

import (
	"cmp"
	"context"
	"io"
	"net"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/dodona-project/dodona/cmd/internal/joinapi"
	"github.com/dodona-project/dodona/internal/process/logqueue/logmetric"
)

// readyWait is how long a readiness check waits for the routing configuration.
const readyWait = 200 * time.Millisecond

// metrics have no label whose value a client can choose. A nil *metrics records nothing.
type metrics struct {
	registry         *prometheus.Registry
	requests, errors *prometheus.CounterVec
	duration         *prometheus.HistogramVec
	connections      prometheus.Gauge
	rejected         prometheus.Counter

	series sync.Map // by seriesKey; saves hashing and validating the labels of each request
}

type seriesKey struct {
	service, variant, grpcStatus string
	status                       int
}

type series struct {
	requests prometheus.Counter
	duration prometheus.Observer
}

func newMetrics(s *Server) *metrics {
	m := &metrics{registry: prometheus.NewRegistry()}
	m.registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}), logmetric.Collector())
	add := promauto.With(m.registry)
	m.requests = add.NewCounterVec(prometheus.CounterOpts{
		Name: "dona_proxy_requests_total", Help: "Finished requests, by HTTP or gRPC status.",
	}, []string{"service", "variant", "code"})
	m.errors = add.NewCounterVec(prometheus.CounterOpts{
		Name: "dona_proxy_errors_total", Help: "Requests that the proxy rejected or could not complete.",
	}, []string{"service", "reason"})
	m.duration = add.NewHistogramVec(prometheus.HistogramOpts{
		Name: "dona_proxy_request_duration_seconds", Help: "Time from the request headers to the end of the response.",
		Buckets: []float64{.001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30, 60},
	}, []string{"service", "variant"})
	m.connections = add.NewGauge(prometheus.GaugeOpts{
		Name: "dona_proxy_connections", Help: "Open client connections.",
	})
	m.rejected = add.NewCounter(prometheus.CounterOpts{
		Name: "dona_proxy_connections_rejected_total", Help: "Connections closed because of the connection limit.",
	})
	add.NewCounterFunc(prometheus.CounterOpts{
		Name: "dona_proxy_access_log_dropped_total", Help: "Access log lines lost because the output was blocked or failed.",
	}, func() float64 { return float64(s.accessLog.Dropped()) })
	add.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "dona_proxy_requests_in_flight", Help: "Requests and streams in flight.",
	}, func() float64 {
		n := s.inFlight.Load()
		for _, member := range s.members {
			n += member.inFlight.Load()
		}
		return float64(n)
	})
	add.NewCounterFunc(prometheus.CounterOpts{
		Name: "dona_proxy_reports_dropped_total", Help: "Call outcomes and other report items that did not reach a host.",
	}, func() float64 { return float64(s.client.Stats().Dropped) })
	add.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "dona_proxy_config_stale", Help: "1 while the routing configuration cannot be updated from a host.",
	}, func() float64 {
		if s.stale() {
			return 1
		}
		return 0
	})
	return m
}

func (s *Server) stale() bool {
	for _, service := range s.routedServices() {
		if s.client.Service(service).Status().Problem != nil {
			return true
		}
	}
	return s.ingress.Problem() != nil
}

func (m *metrics) addConnections(n float64) {
	if m != nil {
		m.connections.Add(n)
	}
}

func (m *metrics) countRejected() {
	if m != nil {
		m.rejected.Inc()
	}
}

func (m *metrics) observe(w *response, elapsed time.Duration) {
	if m == nil {
		return
	}
	service, variant := w.result.Service, w.result.Endpoint.Variant
	key := seriesKey{service, variant, w.grpcStatus(), w.status}
	cached, known := m.series.Load(key)
	if !known {
		code := cmp.Or(key.grpcStatus, strconv.Itoa(w.status))
		cached = &series{m.requests.WithLabelValues(service, variant, code), m.duration.WithLabelValues(service, variant)}
		m.series.Store(key, cached)
	}
	s := cached.(*series)
	s.requests.Inc()
	s.duration.Observe(elapsed.Seconds())
	if w.result.Reason != "" {
		m.errors.WithLabelValues(service, w.result.Reason).Inc()
	}
}

// serveAuxiliary serves health checks or redirects. stop waits briefly for the connections
// already accepted, because a check that failed in a takeover would count against the successor.
func serveAuxiliary(server *http.Server, l net.Listener, failed chan<- error) (stop func()) {
	server.ReadTimeout, server.WriteTimeout = headerTimeout, headerTimeout
	var open atomic.Int64
	server.ConnState = func(_ net.Conn, state http.ConnState) {
		switch state {
		case http.StateNew:
			open.Add(1)
		case http.StateClosed:
			open.Add(-1)
		}
	}
	var serving sync.WaitGroup
	serving.Go(func() { failed <- server.Serve(l) })
	return func() {
		_ = l.Close()
		serving.Wait()
		server.SetKeepAlivesEnabled(false) // closes the idle connections
		await(time.Now().Add(shutdownGrace), func() bool { return open.Load() == 0 })
		_ = server.Close()
	}
}

func (s *Server) adminHandler() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(s.metrics.registry, promhttp.HandlerOpts{}))
	mux.HandleFunc("GET "+joinapi.Path+"{service}", s.serveJoinStatus)
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "ok\n") })
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), readyWait)
		defer cancel()
		switch {
		case s.unready.Load():
			http.Error(w, "shutting down", http.StatusServiceUnavailable)
		case s.Ready(ctx) != nil:
			http.Error(w, "waiting for the routing configuration", http.StatusServiceUnavailable)
		default:
			_, _ = io.WriteString(w, "ok\n")
		}
	})
	return mux
}
