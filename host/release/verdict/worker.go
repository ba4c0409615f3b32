package verdict

import "github.com/dodona-project/dodona/internal/evidence/uncaught"

// UncaughtName is the check of a queue worker's output.
const UncaughtName = "uncaught errors"

// workerRule replaces trafficRules for a queue worker.
var workerRule = trafficRule{"uncaught errors", (*Input).uncaughtErrors}

// uncaughtErrors lets a worker's errors decide, because no caller reports its failed jobs. Fewer than
// minBad may be a rare error that stable has not met yet.
func (in *Input) uncaughtErrors() (Check, bool) {
	e, c := in.Fleet.NewError, Check{Name: UncaughtName, Provider: Provider}
	if e.GetCount() < minBad {
		return c, false
	}
	c.Difference = uncaught.Difference(e)
	return c.with(Breach, "%s printed %s %d times, and %s never did", in.Plan.Canary, uncaught.Describe(e), e.GetCount(), in.Plan.Stable), true
}
