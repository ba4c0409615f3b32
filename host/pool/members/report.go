package members

import (
	"fmt"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/dodona-project/dodona/host/internal/alarm"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func (c *census) alarms(kind controlplanev1.Member_Kind) (alarms []alarm.Alarm) {
	for _, m := range c.members {
		if m.Kind != kind || !m.Missing {
			continue
		}
		text := fmt.Sprintf("%s %s has disappeared without shutting down, and was last seen %s ago; restart it, or run dona pool forget %[2]s",
			kindNames[kind], m.Id, m.silence(c.now).Round(time.Second))
		remedy := &alarm.Remedy{Kind: donav1.Alert_REMEDY_FORGET_MEMBERS, Targets: []string{m.Id}}
		alarms = append(alarms, alarm.Alarm{ID: m.Id, Text: text, Remedy: remedy})
	}
	return alarms
}

func (c *census) missing() map[string]bool {
	names := map[string]bool{}
	for _, m := range c.members {
		names[m.name()] = m.Missing
	}
	return names
}

func (m *Monitor) logChanges(before, after *census) {
	was, is := before.missing(), after.missing()
	for _, one := range after.members {
		if kind := kindNames[one.Kind]; one.Missing && !was[one.name()] {
			m.log.Warn(kind+" has disappeared without shutting down", "id", one.Id, "version", one.Version,
				"last_seen", time.UnixMilli(one.SeenMs).UTC().Format(time.RFC3339))
		}
	}
	for _, one := range before.members {
		if one.Missing && !is[one.name()] {
			m.log.Info(kindNames[one.Kind]+" alarm cleared", "id", one.Id)
		}
	}
}

var membersDesc = prometheus.NewDesc("dona_pool_members", "Gateways and external checkers across all hosts, by state: running, stopped, silent or missing.", []string{"kind", "state"}, nil)

// Describe implements prometheus.Collector.
func (m *Monitor) Describe(ch chan<- *prometheus.Desc) { ch <- membersDesc }

// Collect implements prometheus.Collector.
func (m *Monitor) Collect(ch chan<- prometheus.Metric) {
	c := m.latest.Load()
	counts := map[string]map[controlplanev1.Member_State]float64{}
	for _, kind := range kindNames {
		counts[kind] = map[controlplanev1.Member_State]float64{running: 0, stopped: 0, silent: 0, missing: 0}
	}
	for _, one := range c.members {
		counts[kindNames[one.Kind]][one.state(c.now)]++
	}
	for kind, byState := range counts {
		for state, n := range byState {
			label := strings.ToLower(strings.TrimPrefix(state.String(), "STATE_"))
			ch <- prometheus.MustNewConstMetric(membersDesc, prometheus.GaugeValue, n, kind, label)
		}
	}
}
