package rollout

import (
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/release/records"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A deferred rollback reopens a promoted rollout. This file keeps the rollout's verdict, in case
// that rollback never completes.

// keepVerdict adds to the next record what its transition would erase from the old one.
func keepVerdict(old, next *statev1.Rollout) {
	onRequest := next.GetCause().GetCause() == donav1.RolloutStatus_CAUSE_OPERATOR
	wasRollingBack := records.Live(old) && phaseOf(old.GetDeferred()) == RolledBack
	switch {
	case next.Deferred == 0:
		next.Promotion = nil
	case records.Promoted(old) && onRequest: // the host's own rollback is a new verdict
		next.Promotion = proto.CloneOf(old)
		next.Promotion.Spec = nil // it does not change, and can contain secrets
	case wasRollingBack && phaseOf(next.State) == Superseded:
		next.CancelledRollback = old.Reason
	}
}

// withPromotion returns the record that a cancelled rollback has reopened, or else r.
func withPromotion(r *statev1.Rollout) *statev1.Rollout {
	if r.Promotion == nil || phaseOf(r.State) != Superseded {
		return r
	}
	promoted := proto.CloneOf(r.Promotion)
	promoted.Spec, promoted.Transitions = r.Spec, r.Transitions
	promoted.AfterPromotion, promoted.AfterPromotionResults = r.AfterPromotion, r.AfterPromotionResults
	return promoted
}
