package summary

import donav1 "github.com/dodona-project/dodona/proto/dona/v1"

// ForController is Of for the controller of a rolling update, which posts an Event for each version and
// makes its commands from the summary's. While the predecessor still serves and has the worse fault,
// the summary is about that version alone. Otherwise the Event could offer the commands of the other one.
func ForController(in Input) *donav1.ReleaseSummary {
	inherited := in.predecessorFindings()
	fault, earlier := firstAlarm(in.findings()), firstAlarm(inherited)
	isWorse := earlier != nil && (fault == nil || earlier.level > fault.level)
	if !isWorse || in.hasReplaced() {
		return Of(in)
	}
	return in.render(earlier, inherited, nil)
}
