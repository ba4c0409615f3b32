package rollout

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
)

// alarm describes what needs an operator's attention; empty if nothing does.
func (s State) alarm() string {
	switch {
	case !s.Phase.Live():
	case s.deferred != 0:
		action := "rollback"
		if s.deferred == Aborted {
			action = "abort"
		}
		return fmt.Sprintf("%s of %s is deferred until %s can serve: restore %[3]s or roll out a fix", action, s.Plan.Canary, s.Plan.Stable)
	case s.stalled >= s.Plan.deadline() && s.Phase != Paused:
		return fmt.Sprintf("rollout of %s exceeded its progress deadline of %s", s.Plan.Canary, s.Plan.deadline())
	}
	return ""
}

// Alarms lists the deferred rollbacks, exceeded progress deadlines, failing successors, routes that
// look worse and releases that wait after a restore, by service and as of the last tick.
func (c *Controller) Alarms() (lines []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, service := range slices.Sorted(maps.Keys(c.alarms)) {
		for _, alarm := range c.alarms[service] {
			lines = append(lines, "service "+service+": "+alarm)
		}
	}
	return lines
}

// alarmCounts matches the numbers that change while an alarm lasts.
var alarmCounts = regexp.MustCompile(` \d+`)

func (c *Controller) setAlarms(alarms map[string][]string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for service, raised := range alarms {
		for _, alarm := range raised {
			isSame := func(old string) bool {
				return alarmCounts.ReplaceAllString(old, "") == alarmCounts.ReplaceAllString(alarm, "")
			}
			if !slices.ContainsFunc(c.alarms[service], isSame) {
				c.log.Warn("rollout needs attention", "service", service, "reason", alarm)
			}
		}
	}
	c.alarms = alarms
	c.metrics.alarms.Set(float64(len(alarms)))
}
