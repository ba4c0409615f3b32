package totals

import (
	"maps"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// maxLabels is how many upstreams, and how many clients, get their own series.
const maxLabels = 100

func desc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc(name, help, labels, nil)
}

var (
	requestsDesc       = desc("dona_pool_requests_total", "Gateway requests that this host counted, by result: served, rejected, refused or failed. The upstream is that of the last attempt, (none) without one, or (other) after the first 100.", "upstream", "result")
	attemptsDesc       = desc("dona_pool_attempts_total", "Attempts through proxies that this host counted, by result: ok, refused or failed.", "upstream", "result")
	bansDesc           = desc("dona_pool_bans_total", "Bans that this host counted.", "upstream")
	bytesDesc          = desc("dona_pool_bytes_total", "Bytes of the gateway requests that this host counted, by direction: up or down.", "upstream", "direction")
	latencyDesc        = desc("dona_pool_latency_seconds", "Time until a successful attempt had response headers or a tunnel. Its only bucket is +Inf, so use it for the mean.", "upstream")
	clientRequestsDesc = desc("dona_pool_client_requests_total", "Gateway requests that this host counted, for the first 100 clients since it started, and (other). With pool.store_names off, the client is (hidden).", "client")
	clientBytesDesc    = desc("dona_pool_client_bytes_total", "Bytes of the gateway requests that this host counted, in both directions, by client.", "client")
	droppedDesc        = desc("dona_pool_outcomes_dropped_total", "Outcomes that this host found to be missing from the totals.")
)

// metrics counts what this host has added to the totals.
type metrics struct {
	mu                 sync.Mutex
	upstreams, clients labeled
	dropped            uint64
}

// labeled has the counts of the first maxLabels names, and of all others together.
type labeled map[string]counts

func newMetrics() *metrics {
	return &metrics{upstreams: labeled{other: {}}, clients: labeled{other: {}}}
}

func (m *metrics) add(p *statev1.TotalsPeriod, dropped uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.upstreams.addTable(p.Upstreams, countsOf(p.Total))
	m.clients.addTable(p.Clients, countsOf(p.Total))
	m.dropped += dropped
}

func (l labeled) addTable(t *statev1.TotalsTable, total counts) {
	for _, r := range t.Rows {
		if _, known := l[r.Name]; known || len(l) <= maxLabels {
			c := countsOf(r.Counts)
			l.add(r.Name, &c)
			total.subtract(&c)
		}
	}
	l.add(other, &total)
}

func (l labeled) add(name string, c *counts) {
	sum := l[name]
	sum.add(c)
	l[name] = sum
}

// Describe implements prometheus.Collector.
func (m *metrics) Describe(to chan<- *prometheus.Desc) { prometheus.DescribeByCollect(m, to) }

// Collect implements prometheus.Collector.
func (m *metrics) Collect(to chan<- prometheus.Metric) {
	m.mu.Lock()
	upstreams, clients, dropped := maps.Clone(m.upstreams), maps.Clone(m.clients), m.dropped
	m.mu.Unlock()
	counter := func(d *prometheus.Desc, n uint64, labels ...string) {
		to <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(n), labels...)
	}
	for name, c := range upstreams {
		counter(requestsDesc, c[requests]-c[rejectedRequests]-c[refusedRequests]-c[failedRequests], name, "served")
		counter(requestsDesc, c[rejectedRequests], name, "rejected")
		counter(requestsDesc, c[refusedRequests], name, "refused")
		counter(requestsDesc, c[failedRequests], name, "failed")
		counter(attemptsDesc, c[attempts]-c[refusedAttempts]-c[failedAttempts], name, "ok")
		counter(attemptsDesc, c[refusedAttempts], name, "refused")
		counter(attemptsDesc, c[failedAttempts], name, "failed")
		counter(bansDesc, c[bans], name)
		counter(bytesDesc, c[bytesUp], name, "up")
		counter(bytesDesc, c[bytesDown], name, "down")
		to <- prometheus.MustNewConstHistogram(latencyDesc, c[latencyCount], float64(c[latencyMs])/1000, nil, name)
	}
	for name, c := range clients {
		counter(clientRequestsDesc, c[requests], name)
		counter(clientBytesDesc, c[bytesUp]+c[bytesDown], name)
	}
	counter(droppedDesc, dropped)
}
