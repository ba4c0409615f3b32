package rollout

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/callcounts"
	"github.com/dodona-project/dodona/host/release/callstats"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	exportedFor   = time.Hour // after the end of a rollout
	scrapeTimeout = 3 * time.Second
	scrapeReuse   = time.Second
)

func serviceDesc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc(name, help, append([]string{"service"}, labels...), nil)
}

var (
	upDesc      = prometheus.NewDesc("dona_service_metrics_up", "1 if the per-service metrics could be read from the store.", nil, nil)
	omittedDesc = prometheus.NewDesc("dona_service_metrics_omitted", "Services left out because of metrics.max_services or a corrupt record.", nil, nil)

	infoDesc     = serviceDesc("dona_rollout_info", "The variants of the rollout. The value is always 1.", "canary", "stable")
	stateDesc    = serviceDesc("dona_rollout_state", "1, with the rollout's state as a label.", "state")
	shareDesc    = serviceDesc("dona_rollout_canary_ratio", "Share of traffic assigned to the canary, from 0 to 1.")
	alarmDesc    = serviceDesc("dona_rollout_stuck", "1 if a rollback or abort is deferred, or the progress deadline is exceeded.")
	checksDesc   = serviceDesc("dona_rollout_checks", "Checks, by verdict: pass, breach, missing.", "verdict")
	rateDesc     = serviceDesc("dona_variant_requests_per_second", "Reported requests, averaged over the last minute.", "role")
	errorsDesc   = serviceDesc("dona_variant_error_ratio", "Share of the last minute's requests that failed; absent without requests.", "role")
	latencyDesc  = serviceDesc("dona_variant_latency_seconds", "Latency over the last minute, by percentile: 50, 95, 99; absent if not measured.", "role", "percentile")
	eligibleDesc = serviceDesc("dona_variant_endpoints", "Eligible endpoints.", "role")
)

// ServiceMetrics returns a collector for up to maxServices services with a live or recent
// rollout. It reads the store only when it is scraped.
func (c *Controller) ServiceMetrics(maxServices int) prometheus.Collector {
	return &serviceMetrics{c: c, maxServices: maxServices}
}

type serviceMetrics struct {
	c           *Controller
	maxServices int

	mu      sync.Mutex
	last    gauges
	expires time.Time
}

type gauges []prometheus.Metric

func (g *gauges) add(desc *prometheus.Desc, value float64, labels ...string) {
	*g = append(*g, prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value, labels...))
}

func (m *serviceMetrics) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{upDesc, omittedDesc, infoDesc, stateDesc, shareDesc, alarmDesc, checksDesc, rateDesc, errorsDesc, latencyDesc, eligibleDesc} {
		ch <- d
	}
}

func (m *serviceMetrics) Collect(ch chan<- prometheus.Metric) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if time.Now().After(m.expires) {
		ctx, cancel := context.WithTimeout(context.Background(), scrapeTimeout)
		defer cancel()
		err := m.c.o.Store.View(ctx, m.read)
		if err != nil { // the host's other metrics are still served
			m.last = nil
		}
		m.last.add(upDesc, oneIf(err == nil))
		m.expires = time.Now().Add(scrapeReuse)
	}
	for _, metric := range m.last {
		ch <- metric
	}
}

func (m *serviceMetrics) read(tx store.ReadTx) error {
	m.last = nil
	services, failed := m.c.Active(tx, exportedFor)
	omitted := len(services)
	for _, service := range services[:min(len(services), m.maxServices)] {
		// Continuing after an error lets Redis fetch all services in one round trip.
		if g, err := m.readService(tx, service); !errors.Is(err, store.ErrDamaged) {
			m.last, failed, omitted = append(m.last, g...), cmp.Or(failed, err), omitted-1
		}
	}
	m.last.add(omittedDesc, float64(omitted))
	return failed
}

func (m *serviceMetrics) readService(tx store.ReadTx, service string) (g gauges, err error) {
	d, err := m.c.Current(tx, service)
	if err != nil || d == nil {
		return nil, err
	}
	st, state := d.Status, strings.ToLower(phaseOf(d.Status.State).String())
	if st.AwaitingApproval {
		state = "awaiting_approval"
	}
	g.add(infoDesc, 1, service, st.CanaryVariant, st.StableVariant)
	g.add(stateDesc, 1, service, state)
	g.add(shareDesc, float64(d.CanaryBasisPoints)/units.FullShare, service)
	g.add(alarmDesc, oneIf(st.Alarm != ""), service)
	verdicts := map[donav1.Verdict]float64{}
	for _, check := range st.Analysis {
		verdicts[check.Verdict]++
	}
	for _, v := range []Verdict{Pass, Breach, Missing} {
		g.add(checksDesc, verdicts[v.proto()], service, strings.ToLower(v.String()))
	}
	err = cmp.Or(m.readVariant(tx, &g, service, "canary", st.CanaryVariant), m.readVariant(tx, &g, service, "stable", st.StableVariant))
	return g, err
}

// readVariant labels by role, so that a new release creates no new series.
func (m *serviceMetrics) readVariant(tx store.ReadTx, g *gauges, service, role, variant string) error {
	w, windowErr := callcounts.LoadWindow(tx, service, variant)
	endpoints, err := m.c.o.Service.LegalEndpoints(tx, service, variant)
	if err := cmp.Or(err, windowErr); err != nil {
		return err
	}
	recent := callstats.SumAfter(w, m.c.o.WallClock().Unix()-callcounts.WindowSeconds)
	g.add(eligibleDesc, float64(endpoints), service, role)
	g.add(rateDesc, float64(recent.Requests)/callcounts.WindowSeconds, service, role)
	if recent.Requests > 0 {
		g.add(errorsDesc, callstats.Failures(recent).Value(), service, role)
	}
	for _, percentile := range []float64{50, 95, 99} {
		if latency := callstats.Latency(recent, percentile); latency > 0 {
			g.add(latencyDesc, latency.Seconds(), service, role, number(percentile))
		}
	}
	return nil
}

func oneIf(condition bool) float64 {
	if condition {
		return 1
	}
	return 0
}
