package render

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// These patterns only shorten a reason. One that matches none is shown in full.

const (
	lastAttempt = "; the last attempt: "
	notStarted  = "waiting: its rollout has not started yet"
)

var (
	// firstRun and laterRun match the progress of a check before the first step.
	firstRun = regexp.MustCompile(` \((not measured yet|running on host \S+, for at most [\w.]+)\)`)
	laterRun = regexp.MustCompile(`running on host \S+, for at most [\w.]+` + lastAttempt)
	// stepClause is the part of a reason that repeats the step and its timer.
	stepClause = regexp.MustCompile(`(^|; )step \d+ of \d+[^;]*`)
	// healthResponse matches an endpoint's own report that its health check has got a response.
	healthResponse = regexp.MustCompile(`status \d+`)
)

// shortReason is a rollout's reason without the progress of its checks.
func shortReason(st *donav1.RolloutStatus) string {
	reason := st.GetReason()
	if st.GetState() == donav1.RolloutStatus_STATE_PENDING {
		return laterRun.ReplaceAllString(firstRun.ReplaceAllString(reason, ""), "")
	}
	for _, a := range st.GetAnalysis() {
		reason = strings.Replace(reason, fmt.Sprintf("; %s: %s %s", a.GetName(), Verdict(a.GetVerdict()), a.GetDetail()), "", 1)
	}
	return reason
}

func withoutStep(reason string) string {
	return strings.TrimLeft(stepClause.ReplaceAllString(reason, ""), "; ")
}

// failedAfterPromotion reports whether the host rolled back a version that had passed its rollout.
// The checks and traffic of that rollout do not show the fault.
func failedAfterPromotion(st *donav1.RolloutStatus) bool {
	return st.GetState() == donav1.RolloutStatus_STATE_ROLLED_BACK && st.GetCause() == donav1.RolloutStatus_CAUSE_BREACH_AFTER_PROMOTION
}

// withoutAcceptAdvice removes the host's advice from text if AcceptAdvice has the complete form.
func withoutAcceptAdvice(st *donav1.RolloutStatus, text string) string {
	if len(AcceptAdvice(st)) == 0 {
		return text
	}
	advice := fmt.Sprintf("; if that is intended, run: dona rollout accept %s --variant %s", st.GetService(), st.GetCanaryVariant())
	if !strings.Contains(text+";", advice+";") {
		return text
	}
	return strings.Replace(text, advice, "", 1)
}

// RejectionCause is why a variant was not released, for use after AcceptAdvice.
func RejectionCause(v *donav1.VariantStatus) string {
	reason, _, _ := strings.Cut(v.GetReason(), "; not stopped yet: ")
	return withoutAcceptAdvice(v.GetRollout(), cmp.Or(reason, CurrentRollout(v).GetReason()))
}

// StartingLine describes a rollout whose canary does not respond yet. It is empty for any other.
func StartingLine(st *donav1.RolloutStatus) string {
	pending := st.GetState() == donav1.RolloutStatus_STATE_PENDING && st.GetAlarm() == ""
	silent := st.GetCause() == donav1.RolloutStatus_CAUSE_STARTING && !healthResponse.MatchString(st.GetReason())
	if !pending || !silent {
		return ""
	}
	return Clean(fmt.Sprintf("%s %s -> %s PENDING; waiting for %[3]s to start", st.GetService(), st.GetStableVariant(), st.GetCanaryVariant()))
}

// VariantStartingLine is StartingLine for a variant, which may have no rollout yet.
func VariantStartingLine(v *donav1.VariantStatus) string {
	queued := v.GetCause() == donav1.VariantStatus_CAUSE_QUEUED && !healthResponse.MatchString(v.GetReason())
	if queued || v.GetState() == donav1.VariantStatus_STATE_UNKNOWN {
		return Clean(fmt.Sprintf("%s: waiting for %s to start", v.GetService(), v.GetVariant()))
	}
	return StartingLine(CurrentRollout(v))
}

// ReportAdvice names the command that explains a rollback; empty in other states. st may be nil.
func ReportAdvice(st *donav1.RolloutStatus) string {
	if st.GetState() != donav1.RolloutStatus_STATE_ROLLED_BACK {
		return ""
	}
	return Clean(fmt.Sprintf("for details, run: dona rollout report %s --variant %s", st.GetService(), st.GetCanaryVariant()))
}
