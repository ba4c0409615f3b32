package pluginadmin

import (
	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/plugins"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const settingsAlarm = "plugins/settings"

// TypedAlarms returns the supervisor's alarms with their remedies. It does not block.
func (m *Manager) TypedAlarms() (alarms []alarm.Alarm) {
	for _, problem := range m.Problems() {
		if problem.Reloadable {
			alarms = append(alarms, reloadAlarm(problem.Plugin, problem.Text+"; fix the cause"))
		} else {
			alarms = append(alarms, alarm.Alarm{Text: problem.Text})
		}
	}
	return alarms
}

// reloadAlarm is an alarm that a successful reload of a plugin clears.
func reloadAlarm(id plugins.ID, text string) alarm.Alarm {
	return alarm.Alarm{
		Text:   text + ", then run dona plugin reload " + id.String(),
		Remedy: &alarm.Remedy{Kind: donav1.Alert_REMEDY_RELOAD_PLUGIN, Targets: []string{id.String()}},
	}
}
