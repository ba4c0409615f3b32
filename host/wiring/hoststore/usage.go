package hoststore

import (
	"fmt"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/redis"
)

// Metrics returns the gauges of the store's space usage.
func (h *Handle) Metrics() []prometheus.Collector {
	gauge := func(name, help string, value func(store.Usage) int64) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help},
			func() float64 { return float64(value(h.Store.Info().Usage)) })
	}
	return []prometheus.Collector{
		gauge("dona_store_used_bytes", "Live pages of the embedded store, or the memory that Redis uses.",
			func(u store.Usage) int64 { return u.Used }),
		gauge("dona_store_capacity_bytes", "Size that the store can grow to, excluding its reserve. 0 if unlimited or unknown.",
			func(u store.Usage) int64 { return u.Capacity }),
		gauge("dona_store_space", "Space level of the store: 0 normal, 1 low, 2 full.",
			func(u store.Usage) int64 { return int64(u.Space) }),
	}
}

// Alarms reports the problems of a store that is otherwise usable.
func (h *Handle) Alarms() []string {
	alarms := h.spaceAlarms()
	if shared, ok := h.Store.(*redis.Store); ok {
		alarms = append(alarms, shared.Alarms()...)
	}
	return alarms
}

// spaceAlarms reports a store that is low on space or full.
func (h *Handle) spaceAlarms() []string {
	u := h.Store.Info().Usage
	subject, remedy := "the data directory's volume", "free or add disk space"
	if h.Shared {
		subject, remedy = fmt.Sprintf("the store (%.1f of %.1f MiB)", float64(u.Used)/(1<<20), float64(u.Capacity)/(1<<20)), "raise Redis maxmemory"
	}
	switch u.Space {
	case store.SpaceLow:
		return []string{subject + " is low on space: report details are dropped; " + remedy}
	case store.SpaceFull:
		return []string{subject + " is full: only rollbacks, kill switches, revocations, leases and changes of residency or sharing are accepted; " + remedy}
	}
	return nil
}
