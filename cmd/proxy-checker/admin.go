package main

import (
	"fmt"
	"net/http"

	"github.com/prometheus/client_golang/prometheus"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"

	"github.com/dodona-project/dodona/cmd/internal/startup"
)

// adminHandler serves /healthz, /readyz and /metrics.
func (c *checker) adminHandler() http.Handler {
	c.registry.MustRegister(metrics{c})
	return startup.Admin(c.notReady, c.registry)
}

// notReady says why this checker checks nothing, empty when it does.
func (c *checker) notReady() string {
	missing := c.plugins.Missing()
	switch {
	case c.leaving.Load():
		return "draining: the checker is shutting down"
	case len(missing) > 0:
		return fmt.Sprintf("required probes are not ready: %v", missing)
	case !c.session.Connected() && !c.session.Idle():
		return "no task stream from the control plane"
	}
	return ""
}

// metrics shows what the session counts anyway.
type metrics struct{ *checker }

func describe(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("proxy_checker_"+name, help, labels, nil)
}

var (
	descConnected     = describe("connected", "1 while the task stream is connected.")
	descRunning       = describe("checks_running", "Checks in flight.")
	descChecks        = describe("checks_total", "Checks completed, by result.", "result")
	descReported      = describe("observations_reported_total", "Observations accepted by the control plane.")
	descRefused       = describe("observations_refused_total", "Observations rejected, usually for an expired lease.")
	descLost          = describe("observations_lost_total", "Observations not delivered in time.")
	descSurplus       = describe("tasks_surplus_total", "Tasks ignored for exceeding the in-flight limit.")
	descRegistrations = describe("registrations_total", "Registrations, one per stream or probe change.")
)

// Describe implements prometheus.Collector.
func (m metrics) Describe(to chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{descConnected, descRunning, descChecks, descReported, descRefused, descLost, descSurplus, descRegistrations} {
		to <- d
	}
}

var resultWords = map[controlplanev1.HealthObservation_Result]string{
	controlplanev1.HealthObservation_RESULT_SUCCESS:      "success",
	controlplanev1.HealthObservation_RESULT_FAILURE:      "failure",
	controlplanev1.HealthObservation_RESULT_INCONCLUSIVE: "inconclusive",
}

// Collect implements prometheus.Collector.
func (m metrics) Collect(to chan<- prometheus.Metric) {
	s := m.session
	connected := 0.0
	if s.Connected() {
		connected = 1
	}
	to <- prometheus.MustNewConstMetric(descConnected, prometheus.GaugeValue, connected)
	to <- prometheus.MustNewConstMetric(descRunning, prometheus.GaugeValue, float64(s.Running.Load()))
	for result, word := range resultWords {
		to <- prometheus.MustNewConstMetric(descChecks, prometheus.CounterValue, float64(s.Results[result].Load()), word)
	}
	for desc, n := range map[*prometheus.Desc]int64{
		descReported: s.Reported.Load(), descRefused: s.Refused.Load(), descLost: s.Lost.Load(), descSurplus: s.Surplus.Load(), descRegistrations: s.Registrations.Load(),
	} {
		to <- prometheus.MustNewConstMetric(desc, prometheus.CounterValue, float64(n))
	}
}
