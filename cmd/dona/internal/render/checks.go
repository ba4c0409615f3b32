package render

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/spec/comparegate"
	"github.com/dodona-project/dodona/internal/spec/rehearse"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// applicableChecks omits the checks that tell nothing about a rollout. JSON output has them all.
func applicableChecks(st *donav1.RolloutStatus) []*donav1.AnalysisResult {
	return slices.DeleteFunc(slices.Clone(st.GetAnalysis()), func(a *donav1.AnalysisResult) bool {
		switch a.GetVerdict() {
		case donav1.Verdict_VERDICT_BREACH:
			return false
		case donav1.Verdict_VERDICT_PASS:
			return testedNothing(a) || failedAfterPromotion(st)
		}
		inStep := begun(st) && !Ended(st.GetState())
		return !inStep && !a.GetAfterPromotion() && notMeasured(a)
	})
}

// testedNothing reports whether a check passes only because it has no limit or no input.
func testedNothing(a *donav1.AnalysisResult) bool {
	if a.GetName() == comparegate.CheckName {
		return a.GetCause() == donav1.AnalysisResult_CAUSE_NOTHING_COMPARED
	}
	return a.GetCause() == donav1.AnalysisResult_CAUSE_NO_LIMIT || a.GetCause() == donav1.AnalysisResult_CAUSE_NOT_APPLICABLE
}

// checkResult is the verdict of a check, or RUNNING or WAITING if it is normal to have none yet.
// A rehearsal that could compare nothing is SKIPPED.
func checkResult(st *donav1.RolloutStatus, a *donav1.AnalysisResult) string {
	switch verdict := Verdict(a.GetVerdict()); {
	case verdict == "PASS" && a.GetName() == rehearse.CheckName && a.GetCause() == donav1.AnalysisResult_CAUSE_NOTHING_COMPARED:
		return "SKIPPED"
	case verdict != "MISSING":
		return verdict
	case a.GetCause() == donav1.AnalysisResult_CAUSE_RUNNING:
		return "RUNNING"
	case a.GetName() == comparegate.CheckName && st.GetState() == donav1.RolloutStatus_STATE_PROGRESSING:
		return "WAITING"
	default:
		return verdict
	}
}

// checkDetail omits the advice after a rollback, and does not call the previous step's result stale.
func checkDetail(st *donav1.RolloutStatus, a *donav1.AnalysisResult) string {
	if a.GetCause() == donav1.AnalysisResult_CAUSE_EARLIER_STEP && a.GetDetail() == "stale: measured in another step" {
		return "not measured in this step yet"
	}
	return withoutAcceptAdvice(st, a.GetDetail()) + resultAge(st, a, time.Now())
}

// currentFor is how long a result that is no longer being measured is shown without its age.
const currentFor = 5 * time.Second

// resultAge marks the results of a rollout that has ended.
func resultAge(st *donav1.RolloutStatus, a *donav1.AnalysisResult, now time.Time) string {
	age := now.Sub(time.Unix(cmp.Or(a.GetCheckedUnix(), st.GetEndedUnix()), 0)).Truncate(time.Second)
	switch {
	case st.GetEndedUnix() == 0:
		return ""
	case a.GetAfterPromotion() && age < currentFor:
		return " [after the promotion]"
	case a.GetAfterPromotion():
		return fmt.Sprintf(" [after the promotion, measured %s ago]", age)
	case age < currentFor:
		return ""
	}
	return fmt.Sprintf(" [measured %s ago]", age)
}

func (s Style) checks(st *donav1.RolloutStatus) []string {
	if len(st.GetAnalysis()) == 0 {
		return []string{fmt.Sprintf("  checks   requests: %d, errors: %d", st.GetCanaryRequests(), st.GetCanaryErrors())}
	}
	return s.checkRows(st, applicableChecks(st))
}

func (s Style) checkRows(st *donav1.RolloutStatus, checks []*donav1.AnalysisResult) []string {
	if len(checks) == 0 {
		return nil
	}
	t := &table{indent: "           "}
	t.paint = func(row, col int) string {
		if col == 0 {
			return verdictColor(checks[row-1].GetVerdict())
		}
		return ""
	}
	t.add("", "", "")
	for _, a := range checks {
		result, detail := checkResult(st, a), checkDetail(st, a)
		hasProblem := result == "BREACH" || result == "MISSING"
		if host := a.GetHostId(); hasProblem && !strings.Contains(detail, host) {
			detail += " [host " + host + "]"
		}
		if since := a.GetRunningSinceUnix(); since > 0 {
			detail += " [running since " + time.Unix(since, 0).Format(time.TimeOnly) + "]"
		}
		t.add(result, checkName(a), Clean(detail))
	}
	lines := t.lines(s)[1:]
	lines[0] = "  checks   " + strings.TrimPrefix(lines[0], t.indent)
	return lines
}

// missingNow lists what a step still waits for.
func missingNow(st *donav1.RolloutStatus) []string {
	var out []string
	// The comparison itself reports when it lacks requests. After a rehearsal, it may require none.
	covered := findCheck(st, comparegate.CheckName) != nil
	for _, a := range applicableChecks(st) {
		if checkResult(st, a) == "MISSING" && !a.GetAdvisory() {
			out = append(out, Clean(a.GetName()))
			covered = covered || strings.Contains(a.GetDetail(), "requests")
		}
	}
	if n := st.GetRequestsNeeded(); n > 0 && !covered {
		out = append(out, count(int(n), "more request"))
	}
	return out
}

func findCheck(st *donav1.RolloutStatus, name string) *donav1.AnalysisResult {
	for _, a := range st.GetAnalysis() {
		if a.GetName() == name {
			return a
		}
	}
	return nil
}

// RehearsalLine is the result of a rehearsal that lets a rollout continue, or empty. st may be nil.
func RehearsalLine(st *donav1.RolloutStatus) string {
	a := findCheck(st, rehearse.CheckName)
	if a.GetVerdict() != donav1.Verdict_VERDICT_PASS || testedNothing(a) || Ended(st.GetState()) {
		return ""
	}
	return Clean(fmt.Sprintf("%s %s rehearsal: %s", st.GetService(), st.GetCanaryVariant(), a.GetDetail()))
}
