package rollout

import (
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"

	"github.com/dodona-project/dodona/host/release/summary"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// alarm describes what needs an operator's attention; nil if nothing does.
func (s State) alarm() *donav1.Alert {
	switch {
	case !s.Phase.Live():
	case s.deferred != 0:
		action := "rollback"
		if s.deferred == Aborted {
			action = "abort"
		}
		text := fmt.Sprintf("%s of %s is deferred until %s can serve: restore %[3]s or roll out a fix", action, s.Plan.Canary, s.Plan.Stable)
		return &donav1.Alert{Kind: donav1.Alert_KIND_DEFERRED, Text: text, Variant: s.Plan.Canary}
	case s.stalled >= s.Plan.deadline() && s.Phase != Paused:
		text := fmt.Sprintf("rollout of %s exceeded its progress deadline of %s", s.Plan.Canary, s.Plan.deadline())
		return &donav1.Alert{Kind: donav1.Alert_KIND_DEADLINE_EXCEEDED, Text: text, Variant: s.Plan.Canary}
	}
	return nil
}

// Alarms has one line for each service with a deferred rollback, an exceeded progress deadline, a failing
// successor, routes that look worse or a release that waits after a restore, as of the last tick.
func (c *Controller) Alarms() (lines []string) {
	for _, incident := range c.Incidents() {
		lines = append(lines, incident.Text())
	}
	return lines
}

// Incidents returns the parts of Alarms, with their summaries, for the rest of the host. They are read-only.
func (c *Controller) Incidents() []summary.Incident {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.alarms
}

// alarmCounts matches the numbers that change while an alarm lasts.
var alarmCounts = regexp.MustCompile(` \d+`)

// setAlarms takes the texts of each service's alarm.
func (c *Controller) setAlarms(ctx context.Context, texts map[string][]string) {
	logged := map[string]bool{}
	for _, incident := range c.Incidents() {
		for _, text := range incident.Texts {
			logged[incident.Service+"\n"+alarmCounts.ReplaceAllString(text, "")] = true
		}
	}
	var incidents []summary.Incident
	for _, service := range slices.Sorted(maps.Keys(texts)) {
		incidents = append(incidents, c.readIncident(ctx, service, texts[service]))
		for _, text := range texts[service] {
			if !logged[service+"\n"+alarmCounts.ReplaceAllString(text, "")] {
				c.log.Warn("rollout needs attention", "service", service, "reason", text)
			}
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.alarms = incidents
	c.metrics.alarms.Set(float64(len(incidents)))
}

// readIncident returns an incident without a summary if the store fails.
func (c *Controller) readIncident(ctx context.Context, service string, texts []string) (incident summary.Incident) {
	err := c.o.Store.View(ctx, func(tx store.ReadTx) (err error) {
		incident, err = c.incidentOf(tx, service, texts)
		return err
	})
	if err != nil {
		c.failed(ctx, "summary", service, err)
		return summary.Incident{Service: service, Texts: texts}
	}
	return incident
}
