package verdict

import (
	"fmt"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Verdict is what a check concludes about the canary.
type Verdict uint8

// The verdicts. The numbers are those of the published enum, and 0 counts as Missing.
const (
	Pass    Verdict = 1
	Breach  Verdict = 2
	Missing Verdict = 3
)

// The names under which status and the audit log show the built-in checks.
const (
	Provider = "built-in"

	GateName         = "built-in gate"
	BoundariesName   = "boundaries"
	MTLSName         = "mtls"
	uncomparedName   = "built-in uncompared calls"
	latencyName      = "built-in latency"
	latencyRatioName = "built-in latency ratio"
	unansweredName   = "built-in unanswered calls"
	routesName       = "built-in routes"
	loadReportsName  = "built-in xDS coverage"
)

// Check is the result of a rule.
type Check struct {
	Name     string
	Provider string
	Verdict  Verdict
	Value    float64
	HasValue bool
	Bound    string
	Detail   string                      // one line that explains the verdict
	Cause    donav1.AnalysisResult_Cause // the fact that Detail describes; 0 = CAUSE_OTHER
	Effects
}

// Effects tell the state machine how to treat a check.
type Effects struct {
	NoData        bool   // the step's timer stops
	Pending       bool   // it has no result in this step yet
	Waiting       bool   // it is gathering evidence, which does not hold the rollout
	NeedsBaseline bool   // the step must be repeated with traffic on stable
	Shared        bool   // stable has the symptom too
	SharedEnded   bool   // with Shared: the symptom has stopped, and may return
	NoLimit       bool   // it has no threshold, so a pass shows nothing
	Difference    string // what looks worse, as dona rollout accept spells it
}

// with returns the check with another verdict, and no particular cause.
func (c Check) with(verdict Verdict, format string, args ...any) Check {
	c.Verdict = verdict
	c.Detail = fmt.Sprintf(format, args...)
	c.Cause = 0
	return c
}

// because returns the check with the cause that its detail describes.
func (c Check) because(cause donav1.AnalysisResult_Cause) Check {
	c.Cause = cause
	return c
}

// waitingFor marks a check that is making ordinary progress.
func (c Check) waitingFor(format string, args ...any) Check {
	c.Waiting = true
	return c.with(Missing, format, args...)
}
