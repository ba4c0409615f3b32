package main

import (
	"net/http"
	"strconv"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/dodona-project/dodona/cmd/internal/startup"
	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/accesslog"
	"github.com/dodona-project/dodona/sdk/worker"
)

// adminHandler serves /healthz, /readyz and /metrics.
func (g *gateway) adminHandler(registry *prometheus.Registry) http.Handler {
	registry.MustRegister(metrics{g})
	return startup.Admin(g.notReady, registry)
}

// notReady says why no traffic should come here, empty when it should.
func (g *gateway) notReady() string {
	if g.leaving.Load() {
		return "draining: the gateway is shutting down"
	}
	switch s := g.worker.State(); {
	case s == worker.Starting:
		return "starting: no snapshot from the control plane yet"
	case s != worker.Serving && !g.worker.InGrace():
		return s.String() + ": no valid snapshot from the control plane"
	case !g.listening.Load():
		return "starting: the client listener is not open yet"
	case !g.worker.View().CanForward():
		return "no routing has a usable proxy on this gateway"
	}
	return ""
}

// metrics shows what the gateway counts anyway.
type metrics struct{ *gateway }

func describe(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("proxy_gateway_"+name, help, labels, nil)
}

var (
	descConnections = describe("client_connections", "Open client connections.")
	descTunnels     = describe("tunnels", "Open tunnels.")
	descWaiting     = describe("waiting_requests", "Requests waiting for a proxy.")
	descInUse       = describe("leases", "Proxy slots reserved or in use.")
	descProxies     = describe("proxies", "Usable proxies in the snapshot.")
	descSnapshot    = describe("snapshot_version", "Current snapshot version, or 0.")
	descState       = describe("state", "1 for the current worker state.", "state")
	descRequests    = describe("requests_total", "Request heads received, including login challenges and ban reports.")
	descFinished    = describe("finished_requests_total", "Finished requests and tunnels, as in the access log: served, rejected, refused or failed.", "result")
	descAnswers     = describe("answers_total", "Responses; tunnels count as 200, own = gateway-generated.", "code", "own")
	descRetried     = describe("retries_total", "Retries through another proxy.")
	descReplayed    = describe("replays_total", "Requests resent because a pooled connection had closed.")
	descEjected     = describe("ejected_proxies", "Ejections and bans in force.")
	descEjections   = describe("ejections_total", "Ejections and bans, including extensions.")
	descEvicted     = describe("bans_evicted_total", "Site bans removed early because their table was full.")
	descHandshakes  = describe("tls_handshake_errors_total", "Failed TLS handshakes with clients.")
	descExpiry      = describe("listener_certificate_expiry_timestamp_seconds", "When the TLS listener's certificate expires.")
	descLogDropped  = describe("access_log_dropped_total", "Access log entries lost.")
	descDirect      = describe("direct_total", "Requests forwarded without a proxy.")
	descReused      = describe("reused_connections_total", "Requests sent on a pooled connection.")
	descPanics      = describe("panics_total", "Panics recovered and logged.")
	descBytes       = describe("tunnel_bytes_total", "Tunnel bytes; up = from clients.", "direction")
	descAllBytes    = describe("bytes_total", "Bytes of finished requests and tunnels, as in the access log; up = from clients.", "direction")
	descReported    = describe("outcomes_reported_total", "Outcomes delivered to the control plane.")
	descDropped     = describe("outcomes_dropped_total", "Outcomes dropped because the queue was full.")
	descSessions    = describe("sessions_total", "Registrations with the control plane.")
	descRefused     = describe("snapshots_refused_total", "Snapshots rejected as invalid.")
)

// Describe implements prometheus.Collector.
func (m metrics) Describe(to chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{descConnections, descTunnels, descWaiting, descInUse, descProxies, descSnapshot, descState, descRequests, descFinished, descAnswers, descRetried, descReplayed, descEjected, descEjections, descEvicted, descHandshakes, descExpiry, descLogDropped, descDirect, descReused, descPanics, descBytes, descAllBytes, descReported, descDropped, descSessions, descRefused} {
		to <- d
	}
}

// Collect implements prometheus.Collector.
func (m metrics) Collect(to chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, v float64, labels ...string) {
		to <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
	}
	counter := func(d *prometheus.Desc, v float64, labels ...string) {
		to <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, v, labels...)
	}
	s, w := &m.server.Stats, m.worker.Stats()
	gauge(descConnections, float64(s.Connections.Load()))
	gauge(descTunnels, float64(s.Tunnels.Load()))
	gauge(descWaiting, float64(s.Waiting.Load()))
	gauge(descInUse, float64(m.worker.InUse()))
	version, usable := 0.0, 0.0
	if v := m.worker.View(); v != nil {
		version, usable = float64(v.Version()), float64(v.Proxies())
	}
	gauge(descProxies, usable)
	gauge(descSnapshot, version)
	for now, each := m.worker.State(), worker.Starting; each <= worker.Ended; each++ {
		v := 0.0
		if each == now {
			v = 1
		}
		gauge(descState, v, each.String())
	}
	counter(descRequests, float64(s.Requests.Load()))
	finished := m.worker.Requests()
	counter(descFinished, float64(finished.Served), string(accesslog.Served))
	counter(descFinished, float64(finished.Rejected), string(accesslog.Rejected))
	counter(descFinished, float64(finished.Refused), string(accesslog.Refused))
	counter(descFinished, float64(finished.Failed), string(accesslog.Failed))
	for code := range s.Led {
		if n := s.Led[code].Load(); n > 0 {
			counter(descAnswers, float64(n), strconv.Itoa(code), "false")
		}
		if n := s.Own[code].Load(); n > 0 {
			counter(descAnswers, float64(n), strconv.Itoa(code), "true")
		}
	}
	counter(descRetried, float64(s.Retried.Load()))
	counter(descReplayed, float64(s.Replayed.Load()))
	gauge(descEjected, float64(m.server.Ejected()))
	counter(descEjections, float64(s.Ejections.Load()))
	counter(descEvicted, float64(m.server.EvictedBans()))
	counter(descHandshakes, float64(s.HandshakeErrors.Load()))
	if m.certificate != nil {
		gauge(descExpiry, float64(m.certificate.Leaf().NotAfter.Unix()))
	}
	counter(descLogDropped, float64(m.access.Dropped()))
	counter(descDirect, float64(s.Direct.Load()))
	counter(descReused, float64(s.Reused.Load()))
	counter(descPanics, float64(s.Panics.Load()))
	counter(descBytes, float64(s.Up.Load()), "up")
	counter(descBytes, float64(s.Down.Load()), "down")
	counter(descAllBytes, float64(s.BytesUp.Load()), "up")
	counter(descAllBytes, float64(s.BytesDown.Load()), "down")
	counter(descReported, float64(w.Reported))
	counter(descDropped, float64(w.Dropped))
	counter(descSessions, float64(w.Sessions))
	counter(descRefused, float64(w.Refused))
}
