package verdict

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/evidence/comparison"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	"github.com/dodona-project/dodona/internal/spec/rehearse"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// namedCallers is how many callers the reason for a rollback names.
const namedCallers = 3

// BreachReason explains the rollback that the check at an index causes.
func (in *Input) BreachReason(index int, c Check) string {
	reason := c.Detail + in.endpointNote() + in.timeoutAdvice(c) + in.reportedBy(c)
	if index == in.Plan.ComparisonQuery() { // its detail is a complete sentence
		return reason
	}
	if c.Difference != "" {
		reason += "; " + in.Plan.acceptAdvice()
	}
	return c.Name + ": " + reason
}

// timeoutAdvice is empty unless a gate breached and most failures were timeouts.
func (in *Input) timeoutAdvice(c Check) string {
	var failed, timeouts uint64
	for _, caller := range in.Traffic.Callers {
		failed += caller.Errors
		timeouts += caller.Timeouts
	}
	isGate := c.Name == GateName || c.Name == comparegate.CheckName || c.Provider == SequentialProvider
	if !isGate || 2*timeouts <= failed {
		return ""
	}
	return fmt.Sprintf("; %d requests timed out (for long polls or slow pages behind dona proxy, raise dona policy set --upstream-timeout)", timeouts)
}

// WorstFirst orders callers by how much their reports count against the canary.
func WorstFirst(a, b *statev1.CallerCounts) int {
	return cmp.Or(cmp.Compare(b.Errors, a.Errors), cmp.Compare(b.Unanswered, a.Unanswered), cmp.Compare(b.SlowestUs, a.SlowestUs), cmp.Compare(a.Caller, b.Caller))
}

// reportedBy names the callers behind a breach. It is empty if the check does not use callers'
// reports, or no caller has a name.
func (in *Input) reportedBy(c Check) string {
	usesReports := c.Provider == Provider || c.Provider == SequentialProvider
	if !usesReports || len(in.Traffic.Callers) == 0 {
		return ""
	}
	callers := slices.SortedFunc(slices.Values(in.Traffic.Callers), WorstFirst)
	var names []string
	for _, caller := range callers[:min(len(callers), namedCallers)] {
		facts := fmt.Sprintf("%d of %d failed", caller.Errors, caller.Requests)
		if caller.Unanswered > 0 {
			facts += fmt.Sprintf(", %d unanswered", caller.Unanswered)
		}
		if c.Name == latencyName || c.Name == latencyRatioName {
			facts += fmt.Sprintf(", slowest %s", time.Duration(caller.SlowestUs)*time.Microsecond)
		}
		names = append(names, fmt.Sprintf("%s (%s)", caller.Caller, facts))
	}
	if len(callers) > namedCallers {
		names = append(names, "and others")
	}
	return "; reported by " + strings.Join(names, ", ")
}

// PromotionReason says what a promotion rests on. unverified means that too little was measured.
func (in *Input) PromotionReason() (reason string, unverified bool) {
	reason, unverified = in.trafficReason()
	if in.Rehearsal.Detail != "" {
		reason += "; rehearsal: " + in.Rehearsal.Detail
	}
	return reason, unverified
}

func (in *Input) trafficReason() (reason string, unverified bool) {
	const passed = "all steps completed and passed their checks"
	p, a, streams := in.Plan, in.Comparison, in.Traffic.CanaryOpen.Streams()
	noTraffic := p.Spec.GetNoTraffic()
	rehearsed := in.Rehearsal.Pages > 0
	pastEvidenceStep := !noTraffic && !in.gathersEvidence() && !in.Fleet.StableDown
	unchecked := !rehearsed && !DecidesWithoutTraffic(p.Spec)
	switch {
	case p.Spec.GetWorker():
		return passed + "; Dodona does not see whether it got jobs", false
	case !p.comparisonDecides():
		return passed, false
	case noTraffic && a.Compared < p.Limit.minimum() && unchecked:
		return "promoted on health checks alone, because no_traffic is set", true
	case pastEvidenceStep && !rehearsed && a.Compared+streams < p.Limit.minimum(): // an operator skipped that step
		return "promoted with too little evidence: " + a.Coverage, true
	case a.Concern != comparison.NoConcern, a.Suspected:
		return fmt.Sprintf("%s: %s; not proven: %s", passed, a.Coverage, a.Detail), false
	case a.Compared == 0 && streams > 0:
		return fmt.Sprintf("%s: %s; %d streams stayed open", passed, a.Coverage, streams), false
	}
	return passed + ": " + a.Coverage, false
}

// Warnings describes what weakens a live rollout, or harms its users.
func (in *Input) Warnings() (warnings []*donav1.Alert) {
	warnings = append(in.overruledWarnings(), in.endpointWarnings()...)
	if r := in.Rehearsal; r.Pages == 0 && r.Detail != "" {
		warnings = append(warnings, alert(donav1.Alert_KIND_REHEARSAL_EMPTY, "the rehearsal is no evidence, because "+r.Detail))
	}
	if problem := rehearse.LoginProblem(in.Rehearsal.Detail); problem != "" {
		warnings = append(warnings, alert(donav1.Alert_KIND_LOGIN_NOT_REHEARSED, "the pages behind the login were not rehearsed: "+problem))
	}
	if !in.Traffic.PagesWithoutSticky {
		return warnings
	}
	text := "browsers load pages through a proxy that sets no sticky cookie, so a page of one variant can fail to load its scripts from the other"
	if in.Fleet.Update != nil { // a joined listener sets none
		text += "; send all requests through dona proxy"
	}
	return append(warnings, alert(donav1.Alert_KIND_NOT_STICKY, text))
}

func alert(kind donav1.Alert_Kind, text string) *donav1.Alert {
	return &donav1.Alert{Kind: kind, Text: text}
}
