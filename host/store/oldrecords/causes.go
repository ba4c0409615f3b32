package oldrecords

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
	afterPromotion = regexp.MustCompile(`^after (the|its) promotion, `)
	canaryFailed   = regexp.MustCompile(`^(crashes of \S+ during the rollout: |no eligible endpoint of \S+ for )`)
	deadline       = regexp.MustCompile(`^progress deadline of \S+ exceeded: `)
	byOperator     = regexp.MustCompile(`^[^:;]* by an operator($|;| \()`)
)

// isWithdrawal reports whether an abort has the reason that dona ship sends with a withdrawal. Up to
// 0.8.0, the host stored only that.
func isWithdrawal(reason string) bool {
	return strings.HasPrefix(reason, "a later dona ship requested ")
}

// convertChecks adds the causes to the results of a host up to 0.8.0. It skips nil.
func convertChecks(checks ...*donav1.AnalysisResult) {
	for _, check := range checks {
		if check != nil && check.Cause == donav1.AnalysisResult_CAUSE_UNSPECIFIED {
			check.Cause = checkCause(check)
		}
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

// rolloutCause interprets the reason of a rollout's latest transition. It also returns the name of
// the check that caused a rollback, if that is among checks.
func rolloutCause(reason string, checks []*donav1.AnalysisResult) (_ donav1.RolloutStatus_Cause, breachedCheck string) {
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
	case isWithdrawal(reason):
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
