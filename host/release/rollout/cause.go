package rollout

import (
	"cmp"
	"hash/crc32"

	"google.golang.org/protobuf/proto"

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

// publish never leaves the cause unspecified.
func (c transitionCause) publish(st *donav1.RolloutStatus) {
	st.Cause, st.BreachedCheck = cmp.Or(c.kind, donav1.RolloutStatus_CAUSE_OTHER), c.check
}

// stored binds the cause to its reason.
func (c transitionCause) stored(reason string) *statev1.RolloutCause {
	return &statev1.RolloutCause{Cause: c.kind, BreachedCheck: c.check, ReasonCrc32: crc32.ChecksumIEEE([]byte(reason))}
}

func causeOf(r *statev1.Rollout) transitionCause {
	return transitionCause{r.GetCause().GetCause(), r.GetCause().GetBreachedCheck()}
}

// cloneChecks returns copies of stored results, which a status may change.
func cloneChecks(stored []*donav1.AnalysisResult) (checks []*donav1.AnalysisResult) {
	for _, check := range stored {
		checks = append(checks, proto.CloneOf(check))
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
