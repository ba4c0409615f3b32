package rollout

import (
	"cmp"
	"hash/crc32"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/oldtext"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A transitionCause has the facts that State.Reason describes. The zero value is CAUSE_OTHER.
type transitionCause struct {
	kind  donav1.RolloutStatus_Cause
	check string // that breached
}

var (
	byOperator   = transitionCause{kind: donav1.RolloutStatus_CAUSE_OPERATOR}
	byWithdrawal = transitionCause{kind: donav1.RolloutStatus_CAUSE_WITHDRAWN}
)

// publish never leaves the cause unspecified, because clients recognize an older host by that.
func (c transitionCause) publish(st *donav1.RolloutStatus) {
	st.Cause, st.BreachedCheck = cmp.Or(c.kind, donav1.RolloutStatus_CAUSE_OTHER), c.check
}

// stored binds the cause to its reason.
func (c transitionCause) stored(reason string) *statev1.RolloutCause {
	return &statev1.RolloutCause{Cause: c.kind, BreachedCheck: c.check, ReasonCrc32: crc32.ChecksumIEEE([]byte(reason))}
}

// causeOf reads the cause of a record. It interprets the reason only if an older host has written that.
func causeOf(r *statev1.Rollout) transitionCause {
	if c := r.GetCause(); c != nil && c.ReasonCrc32 == crc32.ChecksumIEEE([]byte(r.Reason)) {
		return transitionCause{c.Cause, c.BreachedCheck}
	}
	kind, check := oldtext.RolloutCause(r.GetReason(), slices.Concat(r.GetAnalysis(), r.GetBuiltinChecks()))
	if r.GetByOperator() && kind != donav1.RolloutStatus_CAUSE_WITHDRAWN { // the reason may be the operator's own words
		return byOperator
	}
	return transitionCause{kind, check}
}

// storedChecks returns copies of stored results, each with a cause, although older hosts store none.
func storedChecks(stored ...*donav1.AnalysisResult) (checks []*donav1.AnalysisResult) {
	for _, check := range stored {
		check = proto.CloneOf(check)
		oldtext.CompleteCheck(check)
		checks = append(checks, check)
	}
	return checks
}

// addWarnings keeps the two lists of a status in step.
func addWarnings(st *donav1.RolloutStatus, warnings ...*donav1.Alert) {
	for _, warning := range warnings {
		st.Warnings = append(st.Warnings, warning.Text)
		st.TypedWarnings = append(st.TypedWarnings, warning)
	}
}
