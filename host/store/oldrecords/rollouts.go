package oldrecords

import (
	"encoding/json"
	"hash/crc32"
	"slices"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// convertRollout adds the causes to a rollout of a host up to 0.8.0, which stored only sentences. Such
// a host preserves an existing cause when it replaces the reason, which the checksum shows. A cause
// without a checksum is current.
func convertRollout(r *statev1.Rollout) {
	if r.GetId() == "" {
		return
	}
	convertGate(r.Spec)
	convertRollout(r.Previous)
	convertChecks(r.Analysis...)
	convertChecks(r.BuiltinChecks...)
	convertChecks(r.AfterPromotionResults...)
	checksum := crc32.ChecksumIEEE([]byte(r.Reason))
	if r.Cause != nil && (r.Cause.ReasonCrc32 == 0 || r.Cause.ReasonCrc32 == checksum) {
		return
	}
	cause, check := rolloutCause(r.Reason, slices.Concat(r.Analysis, r.BuiltinChecks))
	if r.ByOperator && cause != donav1.RolloutStatus_CAUSE_WITHDRAWN { // the reason may be the operator's own words
		cause, check = donav1.RolloutStatus_CAUSE_OPERATOR, ""
	}
	r.Cause = &statev1.RolloutCause{Cause: cause, BreachedCheck: check, ReasonCrc32: checksum}
	if r.Difference == "" {
		r.Difference = differenceInState(r)
	}
}

// differenceInState returns what the compare gate has found. Hosts up to 0.4.0 stored that only in
// the state of the gate's plugin.
func differenceInState(r *statev1.Rollout) string {
	at := slices.IndexFunc(r.Spec.GetAnalysis(), func(q *donav1.AnalysisQuery) bool { return q.Provider == "dona-compare" })
	if at < 0 || at >= len(r.AnalysisState) {
		return ""
	}
	var state struct {
		Difference string `json:"difference"`
	}
	if json.Unmarshal(r.AnalysisState[at], &state) != nil {
		return ""
	}
	return state.Difference
}
