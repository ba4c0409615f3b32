package plugins

import "time"

// SetExitWait sets how long a failed call waits for the plugin's exit status.
func (l *Limits) SetExitWait(d time.Duration) { l.exitWait = d }

// SetMinDeadline raises the call deadline of every plugin kind to at least d.
func (l *Limits) SetMinDeadline(d time.Duration) { l.minDeadline = d }
