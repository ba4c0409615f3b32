package render

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/spec/comparegate"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Line describes a rollout in one line, for output that cannot be redrawn. It omits the checks
// and reasons that need no attention.
func Line(r Rollout) string {
	if left := timeLeft(r.Status); left != "" {
		return untimedLine(r) + "; " + left
	}
	return untimedLine(r)
}

// timeLeft is the host's estimate of the time until the promotion; empty if it has none.
func timeLeft(st *donav1.RolloutStatus) string {
	if st.GetSecondsLeft() == 0 || Ended(st.GetState()) {
		return ""
	}
	return "about " + roundedTime(st.GetSecondsLeft()) + " left"
}

func roundedTime(seconds uint32) string {
	if seconds < 90 {
		return fmt.Sprintf("%d s", seconds)
	}
	return fmt.Sprintf("%d min", (seconds+30)/60)
}

func untimedLine(r Rollout) string {
	parts := []string{Clean(r.Status.GetService()) + " " + Brief(r), extraReason(r.Status), attention(r.Status)}
	if Ended(r.Status.GetState()) {
		parts = append(parts, Clean(r.Status.GetBake().GetSummary()), Clean(r.Status.GetAfterPromotion().GetSummary()))
	}
	return strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), "; ")
}

// Brief describes a rollout's state and step, and the checks that need attention.
func Brief(r Rollout) string {
	st := r.Status
	text := fmt.Sprintf("%s -> %s %s", Clean(st.GetStableVariant()), Clean(st.GetCanaryVariant()), State(st.GetState()))
	if n := len(st.GetSteps()); n > 0 && !Ended(st.GetState()) && begun(st) {
		text += fmt.Sprintf(" step %d/%d%s", st.GetStepIndex()+1, n, atShare(st))
	}
	if checks := notableChecks(st); len(checks) > 0 {
		text += ": " + strings.Join(checks, ", ")
	}
	if slices.Contains(r.Quarantined, st.GetCanaryVariant()) {
		text += "; quarantined: " + Clean(st.GetCanaryVariant())
	}
	return text
}

func checkName(a *donav1.AnalysisResult) string {
	if a.GetAdvisory() {
		return Clean(a.GetName()) + " (advisory)"
	}
	return Clean(a.GetName())
}

// capacityCheck is the check by which a step waits for enough endpoints.
const capacityCheck = "capacity"

// notMeasured reports a state that every check has briefly, as at the start of a step.
func notMeasured(a *donav1.AnalysisResult) bool {
	switch a.GetCause() {
	case donav1.AnalysisResult_CAUSE_NOT_MEASURED, donav1.AnalysisResult_CAUSE_EARLIER_STEP, donav1.AnalysisResult_CAUSE_EXPIRED:
		return true
	}
	return false
}

// Deferred reports whether a rollback or an abort waits until the stable variant can serve. st may be nil.
func Deferred(st *donav1.RolloutStatus) bool {
	return slices.ContainsFunc(st.GetTypedAlarms(), func(a *donav1.Alert) bool { return a.GetKind() == donav1.Alert_KIND_DEFERRED })
}

// notableChecks describes the breaches, the running checks and the checks that hold the rollout.
// Only the first of the latter has its detail, because they usually wait for the same requests.
func notableChecks(st *donav1.RolloutStatus) (out []string) {
	var waiting []string
	for _, a := range st.GetAnalysis() {
		detail := ""
		if a.GetDetail() != "" {
			detail = " (" + Clean(a.GetDetail()) + ")"
		}
		switch gate := a.GetName() == comparegate.CheckName; {
		case gate && Ended(st.GetState()) && strings.Contains(st.GetReason(), a.GetDetail()): // the reason follows
		case a.GetVerdict() == donav1.Verdict_VERDICT_BREACH:
			out = append(out, checkName(a)+" BREACH"+detail)
		case a.GetVerdict() == donav1.Verdict_VERDICT_PASS || Ended(st.GetState()):
		case gate && st.GetState() == donav1.RolloutStatus_STATE_PROGRESSING && !notMeasured(a):
			out = append(out, Clean(a.GetDetail()))
		case st.GetState() == donav1.RolloutStatus_STATE_PENDING && strings.Contains(st.GetReason(), a.GetName()+" ("): // the reason follows
		case a.GetRunningSinceUnix() > 0:
			out = append(out, checkName(a)+" running since "+time.Unix(a.GetRunningSinceUnix(), 0).Format(time.TimeOnly))
		case st.GetState() == donav1.RolloutStatus_STATE_HOLDING && !a.GetAdvisory(),
			st.GetState() == donav1.RolloutStatus_STATE_PROGRESSING && a.GetName() == capacityCheck:
			waiting = append(waiting, checkName(a)+detail)
		}
	}
	if len(waiting) > 1 {
		waiting[0] += " and " + count(len(waiting)-1, "more check")
	}
	if len(waiting) > 0 && !Deferred(st) { // a deferred rollback does not wait for checks
		out = append(out, "waiting for "+waiting[0])
	}
	return out
}

// extraReason returns the part of a rollout's reason that Brief does not already show.
func extraReason(st *donav1.RolloutStatus) string {
	reason := shortReason(st)
	for _, a := range st.GetAnalysis() {
		if strings.HasPrefix(a.GetName()+": "+a.GetDetail(), reason) {
			return ""
		}
		if a.GetVerdict() == donav1.Verdict_VERDICT_BREACH {
			reason = strings.TrimPrefix(reason, a.GetName()+": "+a.GetDetail())
		}
	}
	if st.GetState() == donav1.RolloutStatus_STATE_PROGRESSING {
		return ""
	}
	return Clean(withoutStep(reason))
}

// CurrentRollout returns the rollout that explains a variant's state, or nil.
func CurrentRollout(v *donav1.VariantStatus) *donav1.RolloutStatus {
	switch state, end := v.GetState(), v.GetRollout().GetState(); {
	case state == donav1.VariantStatus_STATE_ROLLING_OUT,
		state == donav1.VariantStatus_STATE_SERVING && end == donav1.RolloutStatus_STATE_PROMOTED,
		state == donav1.VariantStatus_STATE_QUARANTINED && end == donav1.RolloutStatus_STATE_ROLLED_BACK:
		return v.GetRollout()
	}
	return nil
}

// VariantLine returns the Line and Mark of a variant.
func VariantLine(v *donav1.VariantStatus) (line, mark string) {
	if r := (Rollout{Status: CurrentRollout(v)}); r.Status != nil {
		return Line(r), Mark(r)
	}
	line = fmt.Sprintf("%s %s %s: %s", v.GetService(), v.GetVariant(), strings.TrimPrefix(v.GetState().String(), "STATE_"), v.GetReason())
	// The rollout begins without another line, so this one must stay true.
	if cause, starting := strings.CutPrefix(v.GetReason(), notStarted+"; endpoint "); starting {
		line = fmt.Sprintf("%s: waiting for %s to start; endpoint %s", v.GetService(), v.GetVariant(), cause)
	}
	line = Clean(strings.TrimSuffix(line, ": "))
	return line, variantMark(v, line)
}

// Rejected reports whether a variant was rolled back or aborted.
func Rejected(v *donav1.VariantStatus) bool {
	return v.GetState() == donav1.VariantStatus_STATE_QUARANTINED ||
		v.GetOutcome() == donav1.VariantStatus_OUTCOME_ROLLED_BACK || v.GetOutcome() == donav1.VariantStatus_OUTCOME_ABORTED
}

// GoBack explains how to release a variant again that has stopped or was replaced.
func GoBack(v *donav1.VariantStatus) string {
	command := fmt.Sprintf("dona rollout rollback %s --to %s", v.GetService(), v.GetVariant())
	switch {
	case Rejected(v):
		command = fmt.Sprintf("dona rollout lift %s %s", v.GetService(), v.GetVariant())
		if len(AcceptAdvice(v.GetRollout())) > 0 { // a lift alone would end in the same rollback
			command += fmt.Sprintf("; if its differences are intended, accept them instead, as shown by: dona rollout report %s --variant %s",
				v.GetService(), v.GetVariant())
		}
	case v.GetOutcome() == donav1.VariantStatus_OUTCOME_SUPERSEDED:
		return "to release it again, start it under a new variant name"
	}
	return "to release it again, first run: " + Clean(command)
}
