package verdict

import (
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/spec/comparegate"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Thresholds that several rules share. A breach needs strong evidence, because the tests are
// repeated every second. A hold needs little, because it is reversible.
const (
	breachSurprise = 14 // one test errs with a probability below e^-14, about 1e-6
	holdSurprise   = 4
	breachZ        = 3.5
	passZ          = 1.645
	holdZ          = 1

	// minBaseline is how many calls to stable a comparison needs.
	minBaseline = 10
	// minBad is the fewest bad calls that can prove anything.
	minBad = 3
)

// A trafficRule evaluates the callers' reports. It returns false if it has nothing to report.
type trafficRule struct {
	name  string
	check func(*Input) (Check, bool)
}

// warmupRule replaces trafficRules during a warm-up.
var warmupRule = trafficRule{"warm-up", (*Input).warmup}

// trafficRules apply with every gate, and each adds its own check. The error limit must be last,
// because clients of the API find it there.
var trafficRules = []trafficRule{
	{"latency limit", (*Input).latencyLimit},
	{"latency ratio", (*Input).latencyRatio},
	{"unanswered calls", comparing((*Input).unansweredCalls)},
	{"xDS coverage", (*Input).loadReports},
	{"routes", comparing((*Input).routes)},
	{"uncompared calls", (*Input).uncomparedCalls},
	{"error limit", (*Input).errorLimit},
}

// A compareRule may replace the result of the compare gate's plugin. It returns false if it
// does not apply.
type compareRule struct {
	name   string
	decide func(*Input, Check) (Check, bool)
}

// hostEvidence has the compareRules that find a fault in evidence of the host's own.
var hostEvidence = []string{"worse than a last resort", "failing without stable", "fails more requests", "worse with all traffic", "shared fault", "refuses most requests"}

// overrules reports whether a rule would decide against a user's replacement of the plugin. It may
// still hold a rollout about which that plugin is undecided.
func (in *Input) overrules(rule compareRule, decided Check) bool {
	against := in.Comparison.Passed || decided.Verdict == Breach
	return in.Comparison.Replaced && against && slices.Contains(hostEvidence, rule.name)
}

// overruledWarnings reports what the host would have acted on with the built-in plugin.
func (in *Input) overruledWarnings() (warnings []*donav1.Alert) {
	if !in.InStep || !in.Comparison.Replaced || !in.Comparison.Usable {
		return nil
	}
	for _, rule := range compareRules {
		if !slices.Contains(hostEvidence, rule.name) {
			continue
		}
		decided, applies := rule.decide(in, Check{Detail: in.Comparison.Detail})
		if applies && in.overrules(rule, decided) {
			finding, _, _ := strings.Cut(decided.Detail, "; waiting ")
			warnings = append(warnings, alert(donav1.Alert_KIND_OTHER, finding+"; this is only a warning, because your "+comparegate.Provider+" plugin decides"))
		}
	}
	return warnings
}

// compareRules produce the compare gate's one check. The first rule that applies decides, and
// the check passes if none does.
var compareRules = []compareRule{
	{"result of an earlier attempt", (*Input).earlierAttempt},
	{"proven difference", (*Input).provenDifference},
	{"no result", (*Input).noResult},
	{"worse than a last resort", (*Input).worseThanLastResort},
	{"failing without stable", (*Input).failingWithoutStable},
	{"fails more requests", (*Input).failsMoreRequests},
	{"worse with all traffic", (*Input).worseWithAllTraffic},
	{"shared fault", (*Input).sharedFault},
	{"proven, but stable is worse", (*Input).provenButStableIsWorse},
	{"keeps failing", (*Input).keepsFailing},
	{"fails too often", (*Input).failsTooOften},
	{"slower", (*Input).slower},
	{"refuses most requests", (*Input).refusesMost},
	{"suspected route", (*Input).suspectedRoute},
	{"no requests", (*Input).awaitFirstRequest},
	{"evidence step", (*Input).awaitEvidence},
	{"likely difference", (*Input).likelyDifference},
}

// A fleetRule evaluates the canary's endpoints. It returns the reason for a rollback, or "".
// Its name is the cause in the audit entry.
type fleetRule struct {
	name   string
	reason func(*Input) string
}

// fleetRules also apply before the first step.
var fleetRules = []fleetRule{
	{"crashes", (*Input).tooManyCrashes},
	{"canary gone", (*Input).canaryGone},
}

// TrafficChecks applies trafficRules.
func (in *Input) TrafficChecks() (checks []Check) {
	rules := trafficRules
	if in.Traffic.WarmupLeft > 0 {
		rules = []trafficRule{warmupRule}
	}
	if in.Plan.Spec.GetWorker() {
		rules = []trafficRule{workerRule}
	}
	for _, rule := range rules {
		if c, applies := rule.check(in); applies {
			checks = append(checks, in.limitRepetitions(in.waiveWithoutTraffic(c)))
		}
	}
	return checks
}

// GateCheck turns the result of a query into a check, if that query is the plugin of a gate
// that decides.
func (in *Input) GateCheck(query int, result Check) (c Check, isGate bool) {
	switch {
	case query == in.Plan.ComparisonQuery():
		result.Difference = in.Comparison.Difference
		if in.Plan.advisory {
			return result, false
		}
		c, _ = in.compareCheck(result)
		return c, true
	case result.Provider == SequentialProvider:
		return in.waiveWithoutTraffic(in.sequentialCheck(result)), true
	}
	return result, false
}

// compareCheck applies compareRules, and also returns the name of the one that decided.
func (in *Input) compareCheck(c Check) (_ Check, rule string) {
	if !in.InStep || c.Pending {
		return c, ""
	}
	if in.Comparison.Usable { // an undecided comparison is still collecting data
		c.NoData = false
	}
	for _, rule := range compareRules {
		if decided, applies := rule.decide(in, c); applies && !in.overrules(rule, decided) {
			return decided, rule.name
		}
	}
	return in.passComparison(c), ""
}

// passComparison passes the compare gate's check, with what the comparison has covered.
func (in *Input) passComparison(c Check) Check {
	c = c.with(Pass, "%s", in.Comparison.Coverage)
	if in.Comparison.Compared == 0 && !in.Comparison.Replaced {
		return c.because(donav1.AnalysisResult_CAUSE_NOTHING_COMPARED)
	}
	return c
}

// FleetBreach applies fleetRules. The cause is empty if none calls for a rollback.
func (in *Input) FleetBreach() (cause, reason string) {
	for _, rule := range fleetRules {
		if reason := rule.reason(in); reason != "" {
			return rule.name, reason + in.Fleet.CrashNote()
		}
	}
	return "", ""
}

// waiveAtZero passes a check that lacks requests in a step that sends none.
func (in *Input) waiveAtZero(c Check) Check {
	if in.sendsNothing() && c.Verdict == Missing {
		return c.with(Pass, "no requests are required at 0%%")
	}
	return c
}

// waiveWithoutTraffic passes an undecided check if the service is declared to get no requests.
// A breach still counts.
func (in *Input) waiveWithoutTraffic(c Check) Check {
	suspect := c.NeedsBaseline && in.Counts.Bad > 0
	if !in.Plan.Spec.GetNoTraffic() || c.Verdict != Missing || suspect {
		return c
	}
	c.NeedsBaseline = false
	return c.with(Pass, "no requests are required")
}
