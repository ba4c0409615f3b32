package oldtext

import (
	"regexp"
	"strings"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	comparisonCheck = "built-in comparison"
	rehearsalCheck  = "built-in rehearsal"
)

var (
	expired        = regexp.MustCompile(`^stale: measured \S+ ago`)
	running        = regexp.MustCompile(`^running on host \S+, for at most [\w.]+(; the last attempt: )?`)
	deferral       = regexp.MustCompile(`^deferred because [^:]*: `)
	afterPromotion = regexp.MustCompile(`^after (the|its) promotion, `)
	canaryFailed   = regexp.MustCompile(`^(crashes of \S+ during the rollout: |no eligible endpoint of \S+ for )`)
	deadline       = regexp.MustCompile(`^progress deadline of \S+ exceeded: `)
	byOperator     = regexp.MustCompile(`^[^:;]* by an operator($|;| \()`)
)

// IsWithdrawal reports whether an abort has the reason that dona ship sends with a withdrawal. Up to
// 0.8.0, it sends only that, and the host stores only that.
func IsWithdrawal(reason string) bool {
	return strings.HasPrefix(reason, "a later dona ship requested ")
}

// CompleteCheck adds the cause to a result that an older host has stored.
func CompleteCheck(check *donav1.AnalysisResult) {
	if check.Cause == donav1.AnalysisResult_CAUSE_UNSPECIFIED {
		check.Cause = checkCause(check)
	}
}

func checkCause(check *donav1.AnalysisResult) donav1.AnalysisResult_Cause {
	switch check.Verdict {
	case donav1.Verdict_VERDICT_BREACH:
		return donav1.AnalysisResult_CAUSE_OTHER
	case donav1.Verdict_VERDICT_PASS:
		return passCause(check)
	}
	switch attempt := running.FindStringSubmatch(check.Detail); {
	case check.RunningSinceUnix > 0 && attempt != nil && attempt[1] != "":
		return donav1.AnalysisResult_CAUSE_RETRYING
	case check.RunningSinceUnix > 0:
		return donav1.AnalysisResult_CAUSE_RUNNING
	case strings.HasPrefix(check.Detail, "not measured yet"):
		return donav1.AnalysisResult_CAUSE_NOT_MEASURED
	case strings.HasPrefix(check.Detail, "stale: measured in another step"):
		return donav1.AnalysisResult_CAUSE_EARLIER_STEP
	case expired.MatchString(check.Detail):
		return donav1.AnalysisResult_CAUSE_EXPIRED
	}
	return donav1.AnalysisResult_CAUSE_OTHER
}

func passCause(check *donav1.AnalysisResult) donav1.AnalysisResult_Cause {
	switch {
	case check.Name == comparisonCheck && strings.HasPrefix(check.Detail, "no requests were compared"),
		check.Name == rehearsalCheck && strings.HasPrefix(check.Detail, "nothing was compared"):
		return donav1.AnalysisResult_CAUSE_NOTHING_COMPARED
	case check.Bound == "no absolute limit":
		return donav1.AnalysisResult_CAUSE_NO_LIMIT
	case strings.HasPrefix(check.Detail, "applies only before the first step"):
		return donav1.AnalysisResult_CAUSE_NOT_APPLICABLE
	}
	return donav1.AnalysisResult_CAUSE_OTHER
}

// RolloutCause interprets the reason of a rollout's latest transition. It also returns the name of
// the check that caused a rollback, if that is among checks.
func RolloutCause(reason string, checks []*donav1.AnalysisResult) (_ donav1.RolloutStatus_Cause, breachedCheck string) {
	if when := afterPromotion.FindString(reason); when != "" {
		for _, check := range checks { // a record has its results from before the promotion
			if strings.HasPrefix(reason, when+check.Name+": ") {
				breachedCheck = check.Name
			}
		}
		return donav1.RolloutStatus_CAUSE_BREACH_AFTER_PROMOTION, breachedCheck
	}
	switch breached := namedBreach(reason, checks); {
	case breached != "", strings.HasPrefix(reason, "after the rollback, "):
		return donav1.RolloutStatus_CAUSE_BREACH, breached
	case IsWithdrawal(reason):
		return donav1.RolloutStatus_CAUSE_WITHDRAWN, ""
	case canaryFailed.MatchString(reason):
		return donav1.RolloutStatus_CAUSE_CANARY_FAILED, ""
	case deadline.MatchString(reason) && strings.Contains(reason, "not healthy yet: "):
		return donav1.RolloutStatus_CAUSE_NEVER_HEALTHY, ""
	case deadline.MatchString(reason):
		return donav1.RolloutStatus_CAUSE_DEADLINE, ""
	case byOperator.MatchString(reason):
		return donav1.RolloutStatus_CAUSE_OPERATOR, ""
	}
	return donav1.RolloutStatus_CAUSE_OTHER, ""
}

// namedBreach returns the check with whose name a reason begins. The comparison's reason begins with
// its detail instead.
func namedBreach(reason string, checks []*donav1.AnalysisResult) string {
	for _, check := range checks {
		isNamed := strings.HasPrefix(reason, check.Name+": ")
		isQuoted := check.Detail != "" && strings.HasPrefix(reason, check.Detail)
		if check.Verdict == donav1.Verdict_VERDICT_BREACH && (isNamed || isQuoted) {
			return check.Name
		}
	}
	return ""
}

func completeRollout(r *donav1.RolloutStatus) {
	if r == nil || r.Cause != donav1.RolloutStatus_CAUSE_UNSPECIFIED {
		return
	}
	for _, check := range r.Analysis {
		// An older host passes on the cause that a newer one has stored, also when it finds the result too old.
		if expired.MatchString(check.Detail) {
			check.Cause = donav1.AnalysisResult_CAUSE_UNSPECIFIED
		}
		CompleteCheck(check)
	}
	switch pending := r.State == donav1.RolloutStatus_STATE_PENDING; {
	case pending && strings.Contains(r.Reason, "; last crash: "):
		r.Cause = donav1.RolloutStatus_CAUSE_CRASHED_AT_STARTUP
	case pending && strings.Contains(r.Reason, "not healthy yet: "):
		r.Cause = donav1.RolloutStatus_CAUSE_STARTING
	default:
		// A reason without a known cause adds nothing to the status, or to its JSON.
		if cause, check := RolloutCause(deferral.ReplaceAllString(r.Reason, ""), r.Analysis); cause != donav1.RolloutStatus_CAUSE_OTHER {
			r.Cause, r.BreachedCheck = cause, check
		}
	}
	r.TypedWarnings = nil // the status may pass here again
	for _, text := range r.Warnings {
		r.TypedWarnings = append(r.TypedWarnings, Warning(text))
	}
	r.TypedAlarms = rolloutAlarms(r)
}

func completeVariant(v *donav1.VariantStatus) {
	if v.Cause != donav1.VariantStatus_CAUSE_UNSPECIFIED {
		return
	}
	completeRollout(v.Rollout)
	held := v.State == donav1.VariantStatus_STATE_HELD
	waits := held && strings.HasPrefix(v.Reason, "waiting: ")
	withdrawn := IsWithdrawal(v.Reason) || v.Rollout.GetCause() == donav1.RolloutStatus_CAUSE_WITHDRAWN
	v.Starting = waits && strings.Contains(v.Reason, "is not healthy yet")
	switch {
	case waits && strings.HasPrefix(v.Reason, "waiting: its rollout has not started"):
		v.Cause = donav1.VariantStatus_CAUSE_QUEUED
	case waits:
		v.Cause = donav1.VariantStatus_CAUSE_BLOCKED
	case held && strings.HasPrefix(v.Reason, "it crashed at startup"):
		v.Cause = donav1.VariantStatus_CAUSE_CRASHED_AT_STARTUP
	case withdrawn && v.Outcome == donav1.VariantStatus_OUTCOME_ABORTED:
		v.Cause = donav1.VariantStatus_CAUSE_WITHDRAWN
	default:
		v.Cause = donav1.VariantStatus_CAUSE_OTHER
	}
}
